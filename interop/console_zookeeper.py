"""The console's page of ZooKeeper's tree, on a daemon to which kazoo writes. `console.py` runs it."""

import sys
from pathlib import Path

from cluster import free_ports
from playwright.sync_api import expect

# Each address, and the element that shows that the page has content.
PAGES = {"/znodes": ".tight tbody a", "/znodes?path=/app/private": "#data"}


def enable(stage):
    """Call this before the daemon starts."""
    stage.environment["SYNOD_LISTEN_ZOOKEEPER"] = f"127.0.0.1:{free_ports(1)[0]}"


def browse_the_tree(stage, watched, clients, markup, secret):
    sys.path.append(str(Path(clients) / "python-kazoo"))
    from kazoo.client import KazooClient
    from kazoo.security import make_digest_acl

    client = KazooClient(stage.environment["SYNOD_LISTEN_ZOOKEEPER"], timeout=30)
    client.start(60)
    try:
        name, acl = markup.replace("/", ""), make_digest_acl("ann", "password", all=True)
        client.create(f"/app/{name}", markup.encode(), makepath=True, ephemeral=True)
        client.create("/app/binary", b"\xff\x00\x01")
        client.create("/app/private", f'{{"env": {{"KEY": "{secret}"}}}}'.encode(), acl=[acl])
        for _ in range(101):
            client.create("/app/queue/job-", sequence=True, makepath=True)

        page = watched.open("/store")
        page.get_by_role("link", name="zookeeper", exact=True).click()
        children, ancestors = page.get_by_label("Children").locator("tbody a"), page.get_by_label("Ancestors")
        expect(children).to_have_text(["app", "zookeeper"])
        children.first.click()
        expect(children).to_have_text([name, "binary", "private", "queue"])
        children.first.click()
        expect(page.locator("#data")).to_have_text(markup)
        expect(page.locator("#stat")).to_contain_text(f"ephemeral, of session {client.client_id[0]:#x}")
        assert not page.locator("main img, main script").count()

        ancestors.get_by_role("link", name="app", exact=True).click()
        children.get_by_text("queue").click()
        expect(children).to_have_count(100)
        page.get_by_role("link", name="More", exact=True).click()
        expect(children).to_have_text(["job-0000000100"])

        expect(watched.open("/znodes?path=/app/binary").locator("#data")).to_have_text("ff00 01")
        client.delete("/app/binary")
        expect(page.get_by_text("This node does not exist.")).to_be_visible()
        expect(watched.open("/znodes?path=/app/private").locator("#acl dt")).to_have_text("digest:ann:x")
        assert acl.id.id.removeprefix("ann:")[:10] not in page.content() and secret not in page.content()
    finally:
        client.stop()
        client.close()
