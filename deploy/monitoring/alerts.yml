# Alerts for raft-dm. `critical`: changes don't reach the target, or soon will not. `warning`: look at it the same day.
# `level` is DM's name for `severity`.
#
# A worker has many sources, so series of tasks are matched by task and source. Labels that change with a failover are
# taken out, for a new label would begin the time of `for` anew.
groups:
  - name: raft-dm-cluster
    rules:
      - alert: DM_master_down
        expr: up{job="dm_master"} == 0
        for: 2m
        labels: {severity: warning, level: warning}
        annotations:
          summary: Master {{ $labels.instance }} does not answer
          description: >-
            The cluster works while most of its masters do. `dmctl list-member --master` shows which ones the leader hears.
            Start dm-master on that host; its log says why it has ended.

      - alert: DM_master_no_leader
        expr: max without (instance) (dm_master_is_leader) == 0
        for: 1m
        labels: {severity: critical, level: critical}
        annotations:
          summary: No master leads
          description: >-
            No source can move, and the workers stop their tasks after master-loss-grace (10 minutes). Bring back a majority
            of the masters, or the network between them, until `dmctl list-member --leader` names one.

      - alert: DM_master_all_down
        expr: max without (instance) (up{job="dm_master"}) == 0
        for: 1m
        labels: {severity: critical, level: critical}
        annotations:
          summary: No master answers
          description: >-
            The workers stop their tasks after master-loss-grace (10 minutes). Start a majority of the masters. If
            `dmctl list-member` answers, it is Prometheus that does not reach them.

      - alert: DM_worker_offline
        expr: max without (instance) (dm_master_worker_state) == 0
        for: 5m
        labels: {severity: warning, level: warning}
        annotations:
          summary: Worker {{ $labels.worker }} is offline
          description: >-
            Other workers have its sources, if there are any. Start it again. If it is gone for good, execute
            `dmctl offline-member --worker --name '{{ $labels.worker }}'`.

      - alert: DM_worker_not_scraped
        expr: max without (instance) (dm_master_worker_state) == 2 unless on (cluster, worker) dm_worker_info
        for: 5m
        labels: {severity: warning, level: warning}
        annotations:
          summary: Prometheus does not see worker {{ $labels.worker }}
          description: >-
            It has sources, and no alert about their tasks can fire. `dmctl list-member --worker --name '{{ $labels.worker }}'`
            shows its address: add it to the job dm_worker.

      - alert: DM_source_without_worker
        expr: max without (instance) (dm_master_source_without_worker) == 1
        for: 1m
        labels: {severity: critical, level: critical}
        annotations:
          summary: Source {{ $labels.source_id }} has no worker
          description: >-
            Its tasks stand still. Start a worker, which gets the source by itself; `dmctl list-member --worker` shows those
            that the masters know.

      - alert: DM_certificate_expires
        expr: ((dm_master_certificate_expires > 0) or (dm_worker_certificate_expires > 0)) - time() < 14 * 86400
        for: 5m
        labels: {severity: warning, level: warning}
        annotations:
          summary: The certificate of {{ $labels.instance }} expires in {{ $value | humanizeDuration }}
          description: >-
            Afterwards nobody can connect to it. Replace the files of ssl-cert and ssl-key, which it reads without a restart,
            then see with `dmctl list-member` that everybody is there.

      - alert: DM_certificate_stale
        expr: dm_master_certificate_stale == 1 or dm_worker_certificate_stale == 1
        for: 5m
        labels: {severity: warning, level: warning}
        annotations:
          summary: "{{ $labels.instance }} can't use its new certificate files"
          description: >-
            It goes on with the former ones, and would not start again. Its log says what is wrong with the files: correct
            them, then see with `dmctl list-member` that everybody is there.

  - name: raft-dm-tasks
    rules:
      # An error goes for a moment with each new try: the range bridges that, and is shorter than `for`.
      - alert: DM_sync_process_exists_with_error
        expr: max without (instance, worker, unit, code) (max_over_time(dm_worker_task_error{unit=~"Check|Sync"}[1m]))
        for: 2m
        labels: {severity: critical, level: critical}
        annotations:
          summary: Task {{ $labels.task }} has an error at source {{ $labels.source_id }}
          description: >-
            `dmctl query-status '{{ $labels.task }}'` shows the error and what to do. A task goes on by itself when a database
            that was away is back; after other errors execute `dmctl resume-task '{{ $labels.task }}' -s '{{ $labels.source_id }}'`.

      - alert: DM_load_process_exists_with_error
        expr: max without (instance, worker, unit, code) (max_over_time(dm_worker_task_error{unit=~"Dump|Load"}[1m]))
        for: 2m
        labels: {severity: critical, level: critical}
        annotations:
          summary: Task {{ $labels.task }} can't copy the tables of source {{ $labels.source_id }}
          description: >-
            `dmctl query-status '{{ $labels.task }}'` shows the error and what to do. Then execute
            `dmctl resume-task '{{ $labels.task }}' -s '{{ $labels.source_id }}'`.

      - alert: DM_task_state
        expr: >-
          max without (instance, worker) (dm_worker_task_state) == 3
          unless on (cluster, task, source_id) max_over_time(dm_worker_task_error[1m])
        for: 20m
        labels: {severity: warning, level: warning}
        annotations:
          summary: Task {{ $labels.task }} is paused at source {{ $labels.source_id }}
          description: >-
            `dmctl audit` shows who has paused it. Execute `dmctl resume-task '{{ $labels.task }}' -s '{{ $labels.source_id }}'`
            before the source purges the binlogs that the task needs.

      - alert: DM_no_rows_arrive
        expr: |-
          max without (instance, worker) (
            (
              dm_syncer_replication_lag_gauge > 60
                and on (instance, task, source_id) changes(dm_syncer_finished_transaction_total[2m]) == 0
              or
              dm_loader_progress < 1
                and on (instance, task, source_id) dumpling_dump_finished_rows == dumpling_dump_finished_rows offset 10m
            )
            and on (instance, task, source_id) dm_worker_task_state == 2
            unless on (instance, task, source_id) dm_syncer_shard_lock_resolving == 1
          )
        for: 3m
        labels: {severity: critical, level: critical}
        annotations:
          summary: No rows of source {{ $labels.source_id }} arrive in task {{ $labels.task }}
          description: >-
            The task runs without an error and has rows to write, but the target takes none. Look for a lock or a long DDL
            statement with SHOW PROCESSLIST at the target; `dmctl query-status '{{ $labels.task }}'` shows the task's own
            statement under blockingDDLs.

      - alert: DM_replication_lag
        expr: >-
          max without (instance, worker)
          (dm_syncer_replication_lag_gauge > 300 and on (instance, task, source_id) dm_worker_task_state == 2)
        for: 10m
        labels: {severity: warning, level: warning}
        annotations:
          summary: Task {{ $labels.task }} is {{ $value | humanizeDuration }} behind source {{ $labels.source_id }}
          description: >-
            `dmctl query-status '{{ $labels.task }}'` shows how fast it goes. A slow target needs a higher worker-count in the
            task's syncers block; a busy worker needs fewer sources: `dmctl balance-sources --dry-run`.

      - alert: DM_pending_DDL
        expr: max without (instance, type) (dm_master_ddl_state_number) > 0
        for: 10m
        labels: {severity: critical, level: critical}
        annotations:
          summary: A shard of task {{ $labels.task }} waits at a DDL statement
          description: >-
            Its source stands still until the other shards have the same change. `dmctl shard-ddl-lock '{{ $labels.task }}'`
            shows who waits for whom, and the command that ends the wait.

      - alert: DM_validation_errors
        expr: max without (instance) (dm_validator_validator_error_count) > 0
        for: 1m
        labels: {severity: warning, level: warning}
        annotations:
          summary: Rows of task {{ $labels.task }} differ from source {{ $labels.source_id }} ({{ $value }})
          description: >-
            `dmctl validation show-error '{{ $labels.task }}'` lists them. Correct them at the target, then execute
            `dmctl validation resolve-error '{{ $labels.task }}' --all`.

  - name: raft-dm-relay
    rules:
      - alert: DM_relay_process_exits_with_error
        expr: max without (instance, code) (max_over_time(dm_relay_error[1m]))
        for: 5m
        labels: {severity: warning, level: warning}
        annotations:
          summary: The relay log of source {{ $labels.source_id }} has an error
          description: >-
            Tasks read from the source meanwhile. `dmctl query-status -s '{{ $labels.source_id }}'` shows the error under
            relayStatus; remove its cause, then execute `dmctl resume-relay -s '{{ $labels.source_id }}'`.

      # Both bounds: a large disk is purged down to 15 GiB of free space, and a small one never has 10.
      - alert: DM_remain_storage_of_relay_log
        expr: >-
          dm_relay_space{type="available"} < 10 * 1024 ^ 3
          and ignoring (type) dm_relay_space{type="available"} < ignoring (type) dm_relay_space{type="capacity"} / 10
        for: 2m
        labels: {severity: warning, level: warning}
        annotations:
          summary: The disk of the relay logs of {{ $labels.instance }} has {{ $value | humanize1024 }}B left
          description: >-
            Files stay as long as a task needs them: `dmctl query-status` shows tasks that are paused or far behind. Resume or
            stop these, or make room on the disk.
