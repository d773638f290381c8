# A secured cluster of three nodes on one machine. See docs/operate/operating.md.
name: portcullis

x-node: &node
  image: ${PORTCULLIS_IMAGE:-localhost/portcullis:latest}
  command:
    - serve
    - --tls
    - --data-dir=/var/lib/portcullis/data
    - --listen=0.0.0.0:8620
    - --peer-listen=0.0.0.0:8621
    - --http-listen=0.0.0.0:8622
    - --tls-name=localhost,127.0.0.1
    - --bootstrap-expect=3
    - --bootstrap-peers=node-1,node-2,node-3
    - --bootstrap-secret-file=/run/secrets/bootstrap-secret
    - --bootstrap-admin-key-file=/run/secrets/admin-key
    - --authority-file=/run/secrets/authority
    - --monitoring-token-file=/run/secrets/monitoring-token
    - --history-retention-s=3024000
    # The nodes share one clock.
    - --clock-sync=ignore
  secrets: [bootstrap-secret, admin-key, authority, monitoring-token]
  # An application waits for a node with `depends_on: {node-1: {condition: service_healthy}}`.
  healthcheck:
    test: [CMD, /usr/bin/portcullis, health]
    interval: 5s
    timeout: 10s
    # A node loads its data before it is ready.
    start_period: 5m
  restart: unless-stopped
  stop_grace_period: 30s
  mem_limit: 2g
  read_only: true
  tmpfs: [/tmp]
  cap_drop: [ALL]
  security_opt: ["no-new-privileges:true"]

services:
  node-1:
    <<: *node
    volumes: ["node-1:/var/lib/portcullis"]
    ports: ["127.0.0.1:8620:8620", "127.0.0.1:8622:8622"]
  node-2:
    <<: *node
    volumes: ["node-2:/var/lib/portcullis"]
    ports: ["127.0.0.1:8630:8620", "127.0.0.1:8632:8622"]
  node-3:
    <<: *node
    volumes: ["node-3:/var/lib/portcullis"]
    ports: ["127.0.0.1:8640:8620", "127.0.0.1:8642:8622"]

volumes:
  node-1:
  node-2:
  node-3:

secrets:
  bootstrap-secret:
    file: secrets/secret
  admin-key:
    file: secrets/admin.key
  authority:
    file: secrets/authority.pem
  monitoring-token:
    file: secrets/monitoring.token
