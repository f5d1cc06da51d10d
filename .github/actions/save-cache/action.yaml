name: Save the build caches
description: Saves what the action `setup` restores. Unlike actions/cache, it also works in a failed job.
runs:
  using: composite
  steps:
    - name: Make the cache readable for the runner
      shell: bash
      run: sudo chown --recursive "$USER" "$PILOTHOUSE_CACHE"
    # A cache cannot be replaced. The partial cache of a failed job therefore takes neither the exact key, nor that
    # of an earlier attempt, which has built less.
    - uses: actions/cache/save@v5
      with:
        path: ${{ runner.temp }}/pilothouse
        key: ${{ env.CACHE_KEY }}${{ job.status != 'success' && format('-partial-{0}-{1}', github.run_id, github.run_attempt) || '' }}
