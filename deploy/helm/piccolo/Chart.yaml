apiVersion: v2
name: piccolo
description: A distributed key:value store, compatible with Redis clients
version: 0.8.0-dev
appVersion: 0.8.0-dev
kubeVersion: ">=1.30.0-0"
