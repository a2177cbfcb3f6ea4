# These rules hold for every server that `tollgate protect` has wrapped, and no policy lifts them.
# The posture is ask, read-only or open. Running servers follow a change at once.
posture: ask
mask: [{ find: [secrets] }]
audit_args: true
