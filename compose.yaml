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
    # The alert LittleMemory fires near it. Raise it with FELIX_MAXMEMORY.
    mem_limit: 4g
    stop_grace_period: 1m
    read_only: true
    cap_drop: [ALL]
    security_opt: [no-new-privileges:true]

  # No depends_on: the page and /metrics also tell that the server is down.
  dashboard:
    build: .
    restart: unless-stopped
    command: [web, "redis://felixresp:6379", "--listen=*"]
    ports:
      - 127.0.0.1:8379:8379
    # The image's check is for a server.
    healthcheck:
      test:
        - CMD
        - python3
        - -c
        - >-
          import http.client as h; c = h.HTTPConnection('127.0.0.1', 8379);
          c.request('GET', '/live'); assert c.getresponse().status == 200
      start_period: 1m
    read_only: true
    cap_drop: [ALL]
    security_opt: [no-new-privileges:true]

volumes:
  data:
