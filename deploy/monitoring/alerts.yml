# Alerts for raft-dm. `critical`: replication has stopped or soon will. `warning`: investigate the same day.
# `level` is DM's name for `severity`.
#
# A worker has many sources, so task series are matched by task and source. Labels that change in a failover are
# dropped, because a new label would restart the `for` timer.
groups:
  - name: raft-dm-cluster
    rules:
      - alert: DM_master_down
        expr: up{job="dm_master"} == 0
        for: 2m
        labels: {severity: warning, level: warning}
        annotations:
          summary: Master {{ $labels.instance }} is not responding
          description: >-
            The cluster works while a majority of masters is up. `dmctl list-member --master` shows which are alive.
            Check the log of dm-master on that host, and start it.

      - alert: DM_master_no_leader
        expr: max without (instance) (dm_master_is_leader) == 0
        for: 1m
        labels: {severity: critical, level: critical}
        annotations:
          summary: The cluster has no leader
          description: >-
            Sources cannot fail over, and workers stop their tasks after master-loss-grace (10 minutes). Restore a
            majority of the masters, or the network between them, until `dmctl list-member --leader` shows a leader.

      - alert: DM_master_all_down
        expr: max without (instance) (up{job="dm_master"}) == 0
        for: 1m
        labels: {severity: critical, level: critical}
        annotations:
          summary: No master is responding
          description: >-
            Workers stop their tasks after master-loss-grace (10 minutes). Start a majority of the masters. If
            `dmctl list-member` works, only Prometheus cannot reach them.

      - alert: DM_master_no_spare
        expr: max without (instance) (dm_master_failure_tolerance and dm_master_voters > 2 and dm_master_is_leader == 1) == 0
        for: 5m
        labels: {severity: warning, level: warning}
        annotations:
          summary: One more master failure would cost the quorum
          description: >-
            `dmctl cluster status` shows which master is offline or behind, or which two cannot reach each other.

      - alert: DM_master_cut_off
        expr: dm_master_has_leader == 0 and on (cluster) dm_master_is_leader == 1
        for: 2m
        labels: {severity: warning, level: warning}
        annotations:
          summary: Master {{ $labels.instance }} is running, but the leader does not reach it
          description: >-
            Check its advertise-peer-urls and the firewall, until `dmctl cluster status` shows it as a follower.

      - alert: DM_master_behind
        expr: max without (instance) (dm_master_peer_lag_entries > 0 and dm_master_peer_up == 1)
        for: 5m
        labels: {severity: warning, level: warning}
        annotations:
          summary: Master {{ $labels.peer }} is {{ $value }} log entries behind
          description: >-
            It responds, but does not keep up with the leader. Run `dmctl doctor`, and check its log and disk.

      - alert: DM_master_cannot_lead
        expr: dm_master_evicted + dm_master_secret_key_missing > 0
        for: 30m
        labels: {severity: warning, level: warning}
        annotations:
          summary: Master {{ $labels.instance }} is evicted, or lacks the secret key
          description: >-
            It does not take over when the leader fails. `dmctl doctor` names the cause and the remedy.

      - alert: DM_master_disk_low
        expr: dm_master_disk_free_bytes < dm_master_disk_bytes / 10 < 10 * 1024 ^ 3
        for: 5m
        labels: {severity: warning, level: warning}
        annotations:
          summary: Master {{ $labels.instance }} has {{ $value | humanize1024 }}B of disk space left
          description: >-
            A master exits when it cannot write its log. Free some space, and check it with `dmctl cluster status`.

      - alert: DM_master_history_lost
        expr: max without (instance) (dm_master_history_lost) == 1
        for: 1m
        labels: {severity: critical, level: critical}
        annotations:
          summary: The masters have lost acknowledged changes
          description: >-
            A disk was restored from an earlier copy. Tasks keep running, but cannot fail over. `dmctl doctor` shows the
            ways out.

      - alert: DM_master_state_mismatch
        expr: max without (instance) (dm_master_state_mismatch) == 1
        for: 1m
        labels: {severity: critical, level: critical}
        annotations:
          summary: The masters have different states
          description: >-
            The minority does not lead, but it may be right. Run `dmctl doctor` before you wipe any master.

      - alert: DM_cluster_retired
        expr: max without (instance) (dm_master_cluster_retired) == 1
        for: 1m
        labels: {severity: warning, level: warning}
        annotations:
          summary: The masters of a replaced cluster are running
          description: >-
            Stop them, wipe their data directories, and join them to the new cluster. `dmctl cluster status` on one of
            them shows why it has retired.

      - alert: DM_mixed_versions
        expr: count by (cluster) (count by (cluster, version) (dm_master_build_info or dm_worker_info)) > 1
        for: 24h
        labels: {severity: warning, level: warning}
        annotations:
          summary: The members run {{ $value }} different versions
          description: >-
            Finish the upgrade, because a task that fails over to an older worker may stop. `dmctl doctor` lists the
            members of each version.

      - alert: DM_worker_storage_failed
        expr: dm_worker_storage_failed == 1
        for: 5m
        labels: {severity: warning, level: warning}
        annotations:
          summary: Worker {{ $labels.instance }} cannot write its data directory
          description: >-
            The worker continues from memory. `dmctl doctor` shows the error.

      - alert: DM_worker_offline
        expr: max without (instance) (dm_master_worker_state) == 0
        for: 5m
        labels: {severity: warning, level: warning}
        annotations:
          summary: Worker {{ $labels.worker }} is offline
          description: >-
            Its sources have moved to other workers, if there are any. `dmctl doctor` names the cause. If the worker is
            permanently gone, run `dmctl offline-member --worker --name '{{ $labels.worker }}'`.

      - alert: DM_worker_not_scraped
        expr: max without (instance) (dm_master_worker_state) == 2 unless on (cluster, worker) dm_worker_info
        for: 5m
        labels: {severity: warning, level: warning}
        annotations:
          summary: Prometheus does not scrape worker {{ $labels.worker }}
          description: >-
            No alert can fire for the tasks of this worker. `dmctl list-member --worker --name '{{ $labels.worker }}'`
            shows its address: add it to the job dm_worker.

      - alert: DM_source_without_worker
        expr: max without (instance) (dm_master_source_without_worker) == 1
        for: 1m
        labels: {severity: critical, level: critical}
        annotations:
          summary: Source {{ $labels.source_id }} has no worker
          description: >-
            The tasks of this source are not running. Start a worker, which gets the source automatically.
            `dmctl list-member --worker` lists the registered workers.

      - alert: DM_certificate_expires
        expr: ((dm_master_certificate_expires > 0) or (dm_worker_certificate_expires > 0)) - time() < 14 * 86400
        for: 5m
        labels: {severity: warning, level: warning}
        annotations:
          summary: The certificate of {{ $labels.instance }} expires in {{ $value | humanizeDuration }}
          description: >-
            Connections fail after the expiry. Replace the ssl-cert and ssl-key files, which are reloaded without a
            restart, then check with `dmctl list-member` that all members are online.

      - alert: DM_certificate_stale
        expr: dm_master_certificate_stale == 1 or dm_worker_certificate_stale == 1
        for: 5m
        labels: {severity: warning, level: warning}
        annotations:
          summary: "{{ $labels.instance }} cannot use its new certificate files"
          description: >-
            The member still uses the previous certificate, and would fail to restart. Fix the problem that its log
            reports, then check with `dmctl list-member` that all members are online.

  - name: raft-dm-tasks
    rules:
      # Each retry briefly clears the error. The range bridges that gap, and is shorter than `for`.
      - alert: DM_sync_process_exists_with_error
        expr: max without (instance, worker, unit, code) (max_over_time(dm_worker_task_error{unit=~"Check|Sync"}[1m]))
        for: 2m
        labels: {severity: critical, level: critical}
        annotations:
          summary: Task {{ $labels.task }} has an error on source {{ $labels.source_id }}
          description: >-
            `dmctl query-status '{{ $labels.task }}'` shows the error and its fix. The task retries an unreachable
            server automatically. After other errors, run
            `dmctl resume-task '{{ $labels.task }}' -s '{{ $labels.source_id }}'`.

      - alert: DM_load_process_exists_with_error
        expr: max without (instance, worker, unit, code) (max_over_time(dm_worker_task_error{unit=~"Dump|Load"}[1m]))
        for: 2m
        labels: {severity: critical, level: critical}
        annotations:
          summary: Task {{ $labels.task }} cannot copy the tables of source {{ $labels.source_id }}
          description: >-
            `dmctl query-status '{{ $labels.task }}'` shows the error and what to do. Then run
            `dmctl resume-task '{{ $labels.task }}' -s '{{ $labels.source_id }}'`.

      - alert: DM_task_state
        expr: >-
          max without (instance, worker) (dm_worker_task_state) == 3
          unless on (cluster, task, source_id) max_over_time(dm_worker_task_error[1m])
        for: 20m
        labels: {severity: warning, level: warning}
        annotations:
          summary: Task {{ $labels.task }} is paused on source {{ $labels.source_id }}
          description: >-
            `dmctl audit` shows who has paused it. Run `dmctl resume-task '{{ $labels.task }}' -s '{{ $labels.source_id }}'`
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
            The task has no error and has rows to write, but nothing commits on the target. Check SHOW PROCESSLIST there
            for a lock or long DDL. `dmctl query-status '{{ $labels.task }}'` shows the task's own statement under
            blockingDDLs.

      - alert: DM_replication_lag
        expr: >-
          max without (instance, worker)
          (dm_syncer_replication_lag_gauge > 300 and on (instance, task, source_id) dm_worker_task_state == 2)
        for: 10m
        labels: {severity: warning, level: warning}
        annotations:
          summary: Task {{ $labels.task }} is {{ $value | humanizeDuration }} behind source {{ $labels.source_id }}
          description: >-
            `dmctl query-status '{{ $labels.task }}'` shows its rate. A slow target needs a higher worker-count in the
            task's syncers block; a busy worker needs fewer sources: `dmctl balance-sources --dry-run`.

      - alert: DM_pending_DDL
        expr: max without (instance, type) (dm_master_ddl_state_number) > 0
        for: 10m
        labels: {severity: critical, level: critical}
        annotations:
          summary: A shard of task {{ $labels.task }} is blocked at a DDL statement
          description: >-
            The source is blocked until the other shards make the same change.
            `dmctl shard-ddl-lock '{{ $labels.task }}'` shows which shards are waiting, and the command that resolves
            the lock.

      - alert: DM_validation_errors
        expr: max without (instance) (dm_validator_validator_error_count) > 0
        for: 1m
        labels: {severity: warning, level: warning}
        annotations:
          summary: Rows of task {{ $labels.task }} differ from source {{ $labels.source_id }} ({{ $value }})
          description: >-
            `dmctl validation show-error '{{ $labels.task }}'` lists them. Repair them with
            `dmctl diff '{{ $labels.task }}' --repair`, then run
            `dmctl validation resolve-error '{{ $labels.task }}' --all`.

      - alert: DM_tables_differ
        expr: max without (instance, state) (dm_verification_tables{state="different"}) > 0
        for: 1m
        labels: {severity: critical, level: critical}
        annotations:
          summary: Tables of task {{ $labels.task }} differ from source {{ $labels.source_id }} ({{ $value }})
          description: >-
            `dmctl query-status '{{ $labels.task }}'` names the tables. Stop any other client that writes to them on the
            target, and fix any definition that differs there. If rows differ, run
            `dmctl diff '{{ $labels.task }}' --repair`.

      - alert: DM_cutover_stalled
        expr: max without (instance) (dm_master_cutover_stalled) == 1
        for: 1m
        labels: {severity: critical, level: critical}
        annotations:
          summary: The cutover of task {{ $labels.task }} is stalled
          description: >-
            The application may be unable to write. `dmctl cutover '{{ $labels.task }}' --status` shows the stage and
            the error. The cutover continues automatically when the cause is fixed.

      - alert: DM_cutover_foreign_write
        expr: max without (instance) (dm_master_cutover_foreign_writes) > 0
        labels: {severity: critical, level: critical}
        annotations:
          summary: The idle side of task {{ $labels.task }} has received a write after the switch
          description: >-
            The side in charge does not have this write. `dmctl cutover '{{ $labels.task }}' --status` shows its tables
            and binlog position. Stop the client, and repeat the change on the side in charge if it is needed.

      # The delay leaves time for a daily diff to verify the tables. A longer background pass gets the time that it needs.
      - alert: DM_verification_outdated
        expr: >-
          max without (instance, state) (max_over_time(dm_verification_tables{state="outdated"}[5m])) > 0
          unless max without (instance) (
            time() - dm_verification_all_equal_timestamp_seconds - 2 * dm_verification_pass_seconds < 0
            and dm_verification_pass_seconds > 12 * 3600)
        for: 36h
        labels: {severity: warning, level: warning}
        annotations:
          summary: Tables of task {{ $labels.task }} may differ from source {{ $labels.source_id }} ({{ $value }})
          description: >-
            A transaction was skipped, a row change matched no row, or DDL converted values.
            `dmctl diff '{{ $labels.task }}'` compares the tables, and `dmctl query-status '{{ $labels.task }}'` shows
            the reasons.

      # A row can be read at the beginning of one pass, and count as verified only at the end of the next.
      - alert: DM_verification_overdue
        expr: >-
          max without (instance) (
            time() - dm_verification_all_equal_timestamp_seconds - 2 * dm_verification_pass_seconds) > 6 * 3600
        for: 5m
        labels: {severity: warning, level: warning}
        annotations:
          summary: The background verification of task {{ $labels.task }} on source {{ $labels.source_id }} is overdue
          description: >-
            A wrong row would go unnoticed. `dmctl query-status '{{ $labels.task }}'` shows what the verification is
            waiting for, and `dmctl diff '{{ $labels.task }}'` compares the tables now.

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
            relayStatus; remove its cause, then run `dmctl resume-relay -s '{{ $labels.source_id }}'`.

      # Both limits are needed: a large disk is purged only to 15 GiB free, and a small disk never has 10 GiB.
      - alert: DM_remain_storage_of_relay_log
        expr: >-
          dm_relay_space{type="available"} < 10 * 1024 ^ 3
          and ignoring (type) dm_relay_space{type="available"} < ignoring (type) dm_relay_space{type="capacity"} / 10
        for: 2m
        labels: {severity: warning, level: warning}
        annotations:
          summary: The disk of the relay logs of {{ $labels.instance }} has {{ $value | humanize1024 }}B left
          description: >-
            Files are kept while a task needs them. `dmctl query-status` shows paused and lagging tasks. Resume or stop
            them, or free disk space.
