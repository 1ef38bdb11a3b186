# The image used by compose.yaml and kubernetes.yaml. Build it from the repository root:
#
#     docker build --tag tenure --file deploy/Dockerfile .
#
# The wheel is compiled in a build stage so that it matches the image's Python.
FROM python:3.15 AS build
COPY . /source
RUN pip wheel --no-cache-dir --no-deps --wheel-dir /wheels /source

FROM python:3.15-slim
COPY --from=build /wheels /wheels
RUN pip install --no-cache-dir "$(ls /wheels/*.whl)[cli,redis,dynamodb]" && rm -r /wheels \
    && install --directory --owner 10001 --group 10001 /data
# Run as the unprivileged user that owns /data.
USER 10001:10001
VOLUME /data
ENTRYPOINT ["tenure"]
