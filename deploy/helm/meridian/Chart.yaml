apiVersion: v2
name: meridian
description: One Region of Meridian, a self-hosted key management service with the AWS KMS API
type: application
version: 0.5.0
appVersion: "0.5.0"
