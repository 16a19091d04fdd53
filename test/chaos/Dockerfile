# The program that runs chaos tests, and keyquorum for its gateway. `make chaos-image` takes the last stage alone, with the binaries that this
# machine built.
FROM golang:1.26 AS build
WORKDIR /src
COPY . .
RUN make chaos-files

FROM scratch
COPY --from=build /src/bin/image/chaos /
COPY --from=build /src/bin/image/keyquorum /
ENTRYPOINT ["/chaos"]
