# One server with tokens. "Containers" in the manual's Install.md has the commands.
# To mount directories of the host instead, give them to user 65532, and link /setup/ca.key to /ca/ca.key before `init`.
name: streamdiff

x-image: &image
  image: streamdiff:0.11.0
  cap_drop: [ALL]

services:
  # It does not mount the volume with the CA's key.
  server:
    <<: *image
    restart: unless-stopped
    stop_grace_period: 70s
    ports: ["7400:7400"]
    volumes: ["data:/data", "setup:/setup:ro"]

  # The profile keeps `docker compose up` from starting these two.
  init:
    <<: *image
    profiles: [admin]
    entrypoint: [streamdiff, init, --data-dir, /data/streamdiff, --listen, "0.0.0.0:7400"]
    volumes: ["data:/data", "setup:/setup", "ca:/ca"]

  invite:
    <<: *image
    profiles: [admin]
    entrypoint: [streamdiff, invite]
    network_mode: service:server
    volumes: ["data:/data:ro", "setup:/setup", "ca:/ca"]

volumes:
  data:
  setup:
  ca:
