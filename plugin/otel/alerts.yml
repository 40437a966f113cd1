# Prometheus rules for the metrics of this plugin. Replace shop with the name of your job.
# docs/how-to/observability.md says what to do about each alert.
groups:
  - name: eventstore
    rules:
      - alert: ListenerIsBehind
        expr: |
          max by (job, eventstoredb_listener_name) (eventstoredb_listener_behind_seconds) > 120
          unless max by (job, eventstoredb_listener_name) (delta(eventstoredb_listener_progress_ratio[2m])) > 0
        for: 1m
      - alert: ListenerIsTooSlow
        expr: | # "and" leaves out instances that are gone, whose samples stay in the range for five minutes
          max by (job, eventstoredb_listener_name) (
            delta(eventstoredb_listener_behind_seconds[5m]) and eventstoredb_listener_behind_seconds
          ) > 30
        for: 10m
      - alert: ListenerHasAProblem
        expr: max by (job, eventstoredb_listener_name) (max_over_time(eventstoredb_listener_problem_duration_seconds[1m])) > 60
        for: 2m
      - alert: ListenerGaveUpOnEvents
        expr: | # the second line is for an instance that gives up before its first scrape
          increase(eventstoredb_listener_given_up_total[10m]) > 0
          or (eventstoredb_listener_given_up_total > 0 unless eventstoredb_listener_given_up_total offset 10m)
      - alert: DeadlinesAreOverdue
        expr: max by (job, eventstoredb_deadline_name) (max_over_time(eventstoredb_deadline_overdue[30s])) > 0
        for: 2m
      - alert: PasswordIsRejected
        expr: sum by (job) (rate(db_client_operation_duration_seconds_count{error_type="not_authenticated"}[1m])) > 0
        for: 2m
      - alert: NoListenerReports
        expr: absent(eventstoredb_listener_behind_seconds{job="shop"}) and absent(eventstoredb_deadline_open{job="shop"})
        for: 2m
