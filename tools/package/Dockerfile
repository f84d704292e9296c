# docker build -t raftline "$(tools/package/static)"
FROM scratch
COPY bin /usr/bin
COPY ca-certificates.crt /etc/ssl/certs/ca-certificates.crt
COPY --chown=10001:10001 empty /var/lib/raftline
USER 10001:10001
# Within the volume, which may be root's: the broker closes its directory to others.
ENV RAFTLINE_DATA_DIR=/var/lib/raftline/data PATH=/usr/bin
VOLUME /var/lib/raftline
EXPOSE 9092 9192 9292
ENTRYPOINT ["raftline"]
CMD ["broker"]
