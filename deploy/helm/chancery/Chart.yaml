apiVersion: v2
name: chancery
description: Certificate authority and identity service for service meshes
type: application
version: 0.1.0
kubeVersion: ">=1.30.0-0"
