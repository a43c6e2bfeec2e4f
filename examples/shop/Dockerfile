# All of the shop's programs. dist.sh collects those in Rust; see README.md.
FROM docker.io/library/python:3-slim
WORKDIR /shop
COPY . .
# Other Pods cannot reach a program that listens on loopback.
ENV LISTEN_HOST=0.0.0.0 PYTHONUNBUFFERED=1
USER 65532:65532
