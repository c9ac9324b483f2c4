apiVersion: v2
name: shoal
description: Delivers AI models to the nodes of Kubernetes clusters
type: application
# Both are the version of Shoal. They are stated only here: the program and its container image read this file.
version: 0.7.0
appVersion: "0.7.0"
# The validation rules of the CustomResourceDefinitions work since then.
kubeVersion: ">=1.25.0-0"
