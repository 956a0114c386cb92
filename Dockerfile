FROM debian:trixie-slim AS build
RUN apt-get update \
    && apt-get install -y --no-install-recommends \
        gcc libc6-dev npm python3-dev python3-venv tox
COPY . /src
# A profile-guided build: it compiles twice, and runs streams, BullMQ and RQ in between.
RUN tox -c /src -e wheel
RUN python3 -m venv /opt/felixresp \
    && /opt/felixresp/bin/pip install --no-cache-dir "$(ls /src/dist/*.whl)[postgresql,web]"

FROM debian:trixie-slim
RUN apt-get update \
    && apt-get install -y --no-install-recommends ca-certificates python3 \
    && rm -rf /var/lib/apt/lists/* \
    && useradd --uid 10001 --home-dir /data --create-home felixresp
COPY --from=build /opt/felixresp /opt/felixresp
ENV PATH=/opt/felixresp/bin:/usr/bin:/bin FELIX_BIND="* -::*" FELIX_DIR=/data
USER 10001
VOLUME /data
EXPOSE 6379 8379
# The start period is long because recovering a large data set is not a failure.
HEALTHCHECK --interval=10s --timeout=5s --start-period=1h CMD ["felixresp", "ping"]
ENTRYPOINT ["felixresp"]
