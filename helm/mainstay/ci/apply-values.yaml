apply:
  content: |
    [[broker]]
    name = "home"
    user = [{ name = "sensor", password = "${secret.sensor}" }]
secrets:
  existingSecret: passwords
