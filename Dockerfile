# Builds the image from source: docker build -t raftline .
# tools/package/Dockerfile builds the same image from a binary that was compiled outside a container.
FROM rust:1.100-bookworm AS build
WORKDIR /src
COPY . .
RUN --mount=type=cache,target=/usr/local/cargo/registry --mount=type=cache,target=/src/target,sharing=locked \
    image=$(tools/package/static) && cp -r "$image" /image

# The development image: docker build --target dev -t raftline-dev .
FROM build AS build-dev
RUN apt-get update -q && apt-get install -y -q --no-install-recommends busybox-static && \
    image=$(tools/package/dev-image /image/bin/raftline) && cp -a "$image" /dev-image

FROM scratch AS dev
COPY --from=build-dev /dev-image/root /
COPY --from=build-dev --chown=10001:10001 /dev-image/empty /var/lib/raftline
USER 10001:10001
ENV PATH=/usr/bin:/bin
WORKDIR /tmp
EXPOSE 9092 9192 9292 2379 9492
HEALTHCHECK --interval=1s --timeout=5s --start-period=30s CMD ["raftline-dev", "health"]
CMD ["raftline-dev", "run"]

FROM scratch
COPY --from=build /image/bin /usr/bin
COPY --from=build /image/ca-certificates.crt /etc/ssl/certs/ca-certificates.crt
COPY --from=build --chown=10001:10001 /image/empty /var/lib/raftline
USER 10001:10001
# A subdirectory, because root may own the volume and the broker must be able to restrict its data directory.
ENV RAFTLINE_DATA_DIR=/var/lib/raftline/data PATH=/usr/bin
VOLUME /var/lib/raftline
EXPOSE 9092 9192 9292
ENTRYPOINT ["raftline"]
CMD ["broker"]
