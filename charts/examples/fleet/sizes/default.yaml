# The chart's defaults. See docs/capacity.md#choose-a-size.
