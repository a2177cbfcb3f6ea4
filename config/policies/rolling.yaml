# At most 30 images in any 60 seconds, for each grant. A window of a minute or less also rolls without the key `rolling`.
version: "1"
default: deny
tools:
  generate_image:
    limits:
      - { counter: images, window: minute, rolling: true, max: 30, scope: grant }
