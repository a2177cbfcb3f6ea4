# At most 30 images in any 60 seconds, for each grant. Without `rolling`, up to 60 could pass around the end of a minute.
version: "1"
default: deny
tools:
  generate_image:
    limits:
      - { counter: images, window: minute, rolling: true, max: 30, scope: grant }
