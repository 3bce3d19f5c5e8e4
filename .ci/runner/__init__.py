"""What `.ci/run` is made of."""
