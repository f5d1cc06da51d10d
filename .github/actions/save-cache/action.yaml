name: Save the build caches
description: Saves what the action `setup` restores. Unlike actions/cache, it also works in a failed job.
runs:
  using: composite
  steps:
    - name: Make the cache readable for the runner
      shell: bash
      run: sudo chown --recursive "$USER" "$PILOTHOUSE_CACHE"
    # A cache cannot be replaced, so the partial cache of a failed job must not take the exact key.
    - uses: actions/cache/save@v5
      with:
        path: ${{ runner.temp }}/pilothouse
        key: ${{ env.CACHE_KEY }}${{ job.status != 'success' && '-partial' || '' }}
