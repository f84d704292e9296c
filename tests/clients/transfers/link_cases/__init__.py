"""The cases of `cluster_links`. In each, `east` is the source and `west` is the target."""
