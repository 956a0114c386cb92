FROM node:26-trixie-slim AS node

FROM python:3.15-slim-trixie AS build
RUN apt-get update \
    && apt-get install -y --no-install-recommends gcc libc6-dev \
    && pip install --no-cache-dir tox
COPY --from=node /usr/local /opt/node
COPY . /src
# A profile-guided build: it compiles twice, and runs streams, BullMQ and RQ in between.
RUN PATH=$PATH:/opt/node/bin tox -c /src -e wheel
RUN python3 -m venv /opt/felixresp \
    && /opt/felixresp/bin/pip install --no-cache-dir "$(ls /src/dist/*.whl)[postgresql,web]"

FROM python:3.15-slim-trixie
RUN useradd --uid 10001 --home-dir /data --create-home felixresp
COPY --from=build /opt/felixresp /opt/felixresp
ENV PATH=/opt/felixresp/bin:/usr/local/bin:/usr/bin:/bin FELIX_BIND="* -::*" FELIX_DIR=/data
USER 10001
VOLUME /data
EXPOSE 6379 8379
# The start period is long because recovering a large data set is not a failure.
HEALTHCHECK --interval=10s --timeout=5s --start-period=1h CMD ["felixresp", "ping"]
ENTRYPOINT ["felixresp"]
