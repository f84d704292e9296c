"""The cases of `balancing`. They shorten the balancer's periods, but leave its mode at the default."""
