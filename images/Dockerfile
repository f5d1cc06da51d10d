# The image of one Pilothouse binary. `cargo xtask images` prepares the build context, builds every
# image and writes OCI archives. To build one image by hand after that command:
#
#   docker build -f images/Dockerfile --build-arg NAME=etcd-supervisor --build-arg VERSION=0.1.0 \
#       -t etcd-supervisor:0.1.0 target/images/context
#
# The binaries are not compiled here. That keeps cargo's cache in use, needs no base image, and puts
# the same file into the image that the tests ran.

FROM scratch
ARG TARGETARCH
ARG NAME
ARG DESCRIPTION
ARG VERSION
ARG REVISION
ARG CREATED
LABEL org.opencontainers.image.title="${NAME}" \
      org.opencontainers.image.description="${DESCRIPTION}" \
      org.opencontainers.image.licenses="Apache-2.0" \
      org.opencontainers.image.version="${VERSION}" \
      org.opencontainers.image.revision="${REVISION}" \
      org.opencontainers.image.created="${CREATED}"
# The folder holds the static binary /NAME and the link /entrypoint, because ENTRYPOINT cannot use
# a build argument.
COPY linux/${TARGETARCH}/${NAME}/ /
USER 65532:65532
ENTRYPOINT ["/entrypoint"]
