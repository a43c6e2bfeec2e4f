//! Packets, and the primitive types inside them.

use synod_base::Revision;
use synod_znode::{AclEntry, Identity, Permissions, Stat};

/// ZooKeeper's default `jute.maxbuffer`.
pub const PACKET_BYTES_MAX: usize = (1 << 20) - 1;

const LENGTH_BYTES: usize = 4;
const NULL_LENGTH: i32 = -1;

/// A packet's length is negative or above the limit.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct PacketLengthError(pub i32);

/// A packet is truncated, or has an impossible value.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct MalformedError;

/// A packet's body, and the bytes after the packet.
pub type SplitInput<'a> = (&'a [u8], &'a [u8]);

/// Splits off the first packet, once it is complete.
///
/// # Errors
/// Fails as soon as the length is known to be invalid.
pub fn split_packet(
    input: &[u8],
    len_max: usize,
) -> Result<Option<SplitInput<'_>>, PacketLengthError> {
    let Some((length, rest)) = input.split_first_chunk() else { return Ok(None) };
    let length = i32::from_be_bytes(*length);
    let len = usize::try_from(length).ok().filter(|len| *len <= len_max);
    Ok(rest.split_at_checked(len.ok_or(PacketLengthError(length))?))
}

/// Reads a packet's body. Like ZooKeeper, callers ignore trailing bytes.
pub(crate) struct JuteReader<'a>(pub(crate) &'a [u8]);

impl<'a> JuteReader<'a> {
    fn array<const N: usize>(&mut self) -> Result<[u8; N], MalformedError> {
        let (array, rest) = self.0.split_first_chunk().ok_or(MalformedError)?;
        self.0 = rest;
        Ok(*array)
    }

    pub(crate) fn bool(&mut self) -> Result<bool, MalformedError> {
        self.array().map(|[byte]| byte != 0)
    }

    pub(crate) fn int(&mut self) -> Result<i32, MalformedError> {
        self.array().map(i32::from_be_bytes)
    }

    pub(crate) fn long(&mut self) -> Result<i64, MalformedError> {
        self.array().map(i64::from_be_bytes)
    }

    /// Reads a zxid. A negative one, which means "none", becomes zero.
    pub(crate) fn zxid(&mut self) -> Result<Revision, MalformedError> {
        Ok(Revision::new(self.long()?.try_into().unwrap_or(0)))
    }

    pub(crate) fn buffer(&mut self) -> Result<Option<&'a [u8]>, MalformedError> {
        let Some(len) = self.length()? else { return Ok(None) };
        let (buffer, rest) = self.0.split_at_checked(len).ok_or(MalformedError)?;
        self.0 = rest;
        Ok(Some(buffer))
    }

    /// Reads a string. Null counts as empty, because some clients send it for an empty string.
    pub(crate) fn string(&mut self) -> Result<String, MalformedError> {
        Ok(String::from_utf8_lossy(self.buffer()?.unwrap_or_default()).into_owned())
    }

    pub(crate) fn list<T>(
        &mut self,
        mut item: impl FnMut(&mut Self) -> Result<T, MalformedError>,
    ) -> Result<Vec<T>, MalformedError> {
        (0..self.length()?.unwrap_or(0)).map(|_| item(self)).collect()
    }

    fn length(&mut self) -> Result<Option<usize>, MalformedError> {
        match self.int()? {
            NULL_LENGTH => Ok(None),
            length => usize::try_from(length).map(Some).map_err(|_| MalformedError),
        }
    }

    pub(crate) fn identity(&mut self) -> Result<Identity, MalformedError> {
        Ok(Identity { scheme: self.string()?, id: self.string()? })
    }

    pub(crate) fn acl(&mut self) -> Result<Vec<AclEntry>, MalformedError> {
        self.list(|input| {
            let permissions = Permissions(input.int()?.cast_unsigned());
            Ok(AclEntry { permissions, identity: input.identity()? })
        })
    }

    pub(crate) fn stat(&mut self) -> Result<Stat, MalformedError> {
        Ok(Stat {
            czxid: self.zxid()?,
            mzxid: self.zxid()?,
            ctime_ms: self.long()?.cast_unsigned(),
            mtime_ms: self.long()?.cast_unsigned(),
            version: self.int()?,
            cversion: self.int()?,
            aversion: self.int()?,
            ephemeral_owner: self.long()?.cast_unsigned(),
            data_length: self.int()?,
            num_children: self.int()?,
            pzxid: self.zxid()?,
        })
    }

    /// Reads the header of a multi's next part. Returns its opcode, or `None` at the end.
    pub(crate) fn multi_header(&mut self) -> Result<Option<i32>, MalformedError> {
        let (opcode, is_done, _error) = (self.int()?, self.bool()?, self.int()?);
        Ok((!is_done).then_some(opcode))
    }
}

/// Appends one packet to a buffer. Dropping it writes the packet's length.
pub(crate) struct JuteWriter<'a> {
    out: &'a mut Vec<u8>,
    start: usize,
}

impl<'a> JuteWriter<'a> {
    pub(crate) fn new(out: &'a mut Vec<u8>) -> Self {
        out.extend_from_slice(&[0; LENGTH_BYTES]);
        Self { start: out.len(), out }
    }

    /// Returns the size of the body so far.
    pub(crate) fn len(&self) -> usize {
        self.out.len() - self.start
    }

    /// Discards the body.
    pub(crate) fn clear(&mut self) -> &mut Self {
        self.out.truncate(self.start);
        self
    }

    fn bytes(&mut self, bytes: &[u8]) -> &mut Self {
        self.out.extend_from_slice(bytes);
        self
    }

    pub(crate) fn bool(&mut self, value: bool) -> &mut Self {
        self.bytes(&[value.into()])
    }

    pub(crate) fn int(&mut self, value: i32) -> &mut Self {
        self.bytes(&value.to_be_bytes())
    }

    pub(crate) fn long(&mut self, value: i64) -> &mut Self {
        self.bytes(&value.to_be_bytes())
    }

    pub(crate) fn zxid(&mut self, zxid: Revision) -> &mut Self {
        self.long(zxid.get().cast_signed())
    }

    pub(crate) fn buffer(&mut self, buffer: Option<&[u8]>) -> &mut Self {
        match buffer {
            Some(buffer) => self.int(buffer.len() as i32).bytes(buffer),
            None => self.int(NULL_LENGTH),
        }
    }

    pub(crate) fn string(&mut self, text: impl AsRef<[u8]>) -> &mut Self {
        self.buffer(Some(text.as_ref()))
    }

    pub(crate) fn list<T>(
        &mut self,
        items: impl IntoIterator<Item = T>,
        mut item: impl FnMut(&mut Self, T) -> &mut Self,
    ) -> &mut Self {
        let (count_at, mut count) = (self.out.len(), 0_i32);
        self.int(0);
        for value in items {
            item(self, value);
            count += 1;
        }
        self.out[count_at..][..LENGTH_BYTES].copy_from_slice(&count.to_be_bytes());
        self
    }

    pub(crate) fn acl(&mut self, acl: &[AclEntry]) -> &mut Self {
        self.list(acl, |out, AclEntry { permissions, identity }| {
            out.int(permissions.0.cast_signed()).string(&identity.scheme).string(&identity.id)
        })
    }

    pub(crate) fn stat(&mut self, stat: &Stat) -> &mut Self {
        self.zxid(stat.czxid).zxid(stat.mzxid);
        self.long(stat.ctime_ms.cast_signed()).long(stat.mtime_ms.cast_signed());
        self.int(stat.version).int(stat.cversion).int(stat.aversion);
        self.long(stat.ephemeral_owner.cast_signed());
        self.int(stat.data_length).int(stat.num_children).zxid(stat.pzxid)
    }

    pub(crate) fn multi_header(&mut self, opcode: i32, error: i32) -> &mut Self {
        self.int(opcode).bool(false).int(error)
    }

    pub(crate) fn multi_end(&mut self) -> &mut Self {
        self.int(-1).bool(true).int(-1)
    }
}

impl Drop for JuteWriter<'_> {
    fn drop(&mut self) {
        let length = (self.len() as i32).to_be_bytes();
        self.out[self.start - LENGTH_BYTES..self.start].copy_from_slice(&length);
    }
}
