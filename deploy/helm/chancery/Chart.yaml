apiVersion: v2
name: chancery
description: Certificate authority and identity service for service meshes
type: application
# The product's version. The Makefile reads it for the binary, the packages and the image (docs/install/helm.md#build-a-release).
version: &version 0.10.0
appVersion: *version
kubeVersion: ">=1.30.0-0"
