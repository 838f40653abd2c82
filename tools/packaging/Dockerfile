# tools/package writes this file beside the package. Install.md in the manual shows how to build and run the image.
# For arm64, build .build-arm64/package with --platform linux/arm64.
FROM debian:13-slim
COPY streamdiff_*.deb /tmp/
RUN apt-get -qq update \
  && apt-get -qq install --no-install-recommends ca-certificates /tmp/streamdiff_*.deb \
  && rm -rf /var/lib/apt/lists/* /tmp/*.deb \
  && install -d -m 0700 -o 65532 -g 65532 /data /setup /ca \
  && ln -s /ca/ca.key /setup/ca.key \
  && chown -h 65532:65532 /setup/ca.key
ENV STREAMDIFF_SETUP=/setup
USER 65532:65532
VOLUME /data
EXPOSE 7400
ENTRYPOINT ["streamdiff"]
# The server refuses this address without TLS. It takes the files of `init`, or of STREAMDIFF_TLS_CERT, _KEY and _CA.
CMD ["serve", "--data-dir", "/data/streamdiff", "--listen", "0.0.0.0:7400"]
