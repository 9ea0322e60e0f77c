//! Members of one group that come, go and disagree.
