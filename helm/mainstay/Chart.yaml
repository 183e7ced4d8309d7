apiVersion: v2
name: mainstay
description: A clustered MQTT broker for fleets of devices, as one StatefulSet and nothing beside it
type: application
version: 0.7.0-dev
appVersion: "0.7.0-dev"
# persistentVolumeClaimRetentionPolicy and unhealthyPodEvictionPolicy are on by default from here.
kubeVersion: ">=1.27.0-0"
icon: "data:image/svg+xml;base64,PHN2ZyB4bWxucz0iaHR0cDovL3d3dy53My5vcmcvMjAwMC9zdmciIHZpZXdCb3g9IjAgMCAzMiAzMiI+PHBhdGggZD0iTTE2IDJ2MjhNNCAzMGgyNE0xNiAzbDEwIDI0TTE2IDMgNiAyNyIgZmlsbD0ibm9uZSIgc3Ryb2tlPSIjMWY2ZmViIiBzdHJva2Utd2lkdGg9IjMiLz48L3N2Zz4="
keywords: [mqtt, broker, iot, raft]
annotations:
  artifacthub.io/category: streaming-messaging
  artifacthub.io/license: Apache-2.0
