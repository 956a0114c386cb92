# `tox -e docs` builds the manual as a site, and fails on any of these warnings.
site_name: felixresp
theme: readthedocs
plugins: [search]

validation:
  omitted_files: warn
  absolute_links: warn
  unrecognized_links: warn
  anchors: warn

nav:
  - Contents: README.md
  - Start:
      - tutorial.md
      - install.md
      - when-to-use.md
      - concepts.md
  - Guides:
      - guides/README.md
      - guides/tasks.md
      - guides/workflows.md
      - guides/running-workers.md
      - guides/monitoring-workers.md
      - guides/deploys.md
      - guides/django-and-taskiq.md
      - guides/outbox.md
      - guides/frameworks.md
      - guides/celery.md
      - guides/from-celery.md
      - guides/streams-in-python.md
      - guides/streams.md
      - guides/recipes.md
      - guides/testing.md
      - guides/from-redis.md
  - Operate:
      - operate/operations.md
      - operate/command-line.md
      - operate/dashboard.md
      - operate/finding.md
      - operate/monitoring.md
      - operate/backup.md
      - operate/security.md
      - operate/acl.md
      - operate/high-availability.md
      - operate/scaling-out.md
  - Reference:
      - Commands:
          - reference/commands/README.md
          - reference/commands/consuming.md
          - reference/commands/scheduling.md
          - reference/commands/dead-letters.md
          - reference/commands/jobs.md
          - reference/commands/all-queues.md
          - reference/commands/inspection.md
          - reference/commands/administration.md
          - reference/commands/collections.md
          - reference/commands/scripts.md
      - reference/settings.md
      - reference/log-messages.md
      - reference/job-format.md
      - reference/compatibility.md
      - reference/performance.md
  - Internals:
      - internals/architecture.md
      - internals/storage.md
      - internals/states.md
      - internals/benchmarks.md
