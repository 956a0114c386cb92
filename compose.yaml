services:
  felixresp:
    build: .
    restart: unless-stopped
    environment:
      FELIX_REQUIREPASS: ${FELIX_REQUIREPASS:?choose a password}
      # Needs up to 3 GB of memory. See docs/operate/operations.md.
      FELIX_MAXMEMORY: 1gb
      FELIX_MAXMEMORY_EXPIRE_RESULTS: "yes"
    ports:
      - 127.0.0.1:6379:6379
    volumes:
      - data:/data
    stop_grace_period: 1m
    read_only: true
    cap_drop: [ALL]
    security_opt: [no-new-privileges:true]

volumes:
  data:
