# docker build -t raftline-dev "$(tools/package/dev-image)"
FROM scratch
COPY root /
COPY --chown=10001:10001 empty /var/lib/raftline
USER 10001:10001
ENV PATH=/usr/bin:/bin
WORKDIR /tmp
EXPOSE 9092 9192 9292 2379 9492
HEALTHCHECK --interval=1s --timeout=5s --start-period=30s CMD ["raftline-dev", "health"]
CMD ["raftline-dev", "run"]
