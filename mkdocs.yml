# The manual as a site: run make site. The pages are those of docs/, which stay readable as plain files.
site_name: Shoal
site_description: Delivers large AI models to the machines that serve them
repo_url: https://github.com/shoal-project/shoal
site_dir: bin/site
strict: true
use_directory_urls: false # docs/PAGE.md#heading becomes PAGE.html#heading
hooks: [tools/site/hooks.py]
validation: {omitted_files: warn, anchors: warn, unrecognized_links: warn}
not_in_nav: |
  /adr/0*.md

theme:
  name: material
  font: false # the site loads nothing from other hosts
  features: [navigation.sections, navigation.footer, navigation.tabs, content.code.copy, search.highlight]
  palette:
  - media: "(prefers-color-scheme: light)"
    scheme: default
    primary: teal
    toggle: {icon: material/weather-night, name: Switch to dark mode}
  - media: "(prefers-color-scheme: dark)"
    scheme: slate
    primary: teal
    toggle: {icon: material/weather-sunny, name: Switch to light mode}
extra_css: [assets/stylesheets/site.css] # from tools/site

markdown_extensions:
- tables
- md_in_html
- pymdownx.highlight
- pymdownx.superfences:
    custom_fences:
    - {name: mermaid, class: mermaid, format: !!python/name:pymdownx.superfences.fence_code_format ""}
- toc:
    permalink: true
    slugify: !!python/object/apply:pymdownx.slugs.slugify {kwds: {case: lower}} # as on GitHub

nav:
- Start:
  - Overview: README.md
  - Serve a model with vLLM: vllm.md
  - Preload nodes from a bucket: s3.md
  - How Shoal works: concepts.md
  - Install: install.md
  - Try Shoal on one machine: demo.md
  - From a bucket to two regions: walk-through.md
  - Shoal and other projects: comparison.md
- Use:
  - Name a model in a Pod: by-name.md
  - The first Pod: first-pod.md
  - Several teams and models: many-models.md
  - Stay online: online-pods.md
  - Cache Hugging Face for notebooks and CI: shared-endpoint.md
  - Python libraries: libraries.md
  - Serving stacks: serving-stacks.md
  - Distribute a model: modeldistribution.md
  - Name the source: sources.md
  - Choose the files: files.md
  - Roll out a new version: versions.md
  - Mount a model: volumes.md
  - Start Pods where the model is: scheduling.md
  - Move a workload to Shoal: migrate.md
  - Shorten a cold start: cold-start.md
  - Engine images: engine-images.md
  - Compile caches: compile-caches.md
  - Adapters: adapters.md
  - Checkpoints: checkpoints.md
  - Push and copy models: push.md
  - Run a region: region.md
- Platform:
  - Clouds and distributions: platforms.md
  - Decide what Pods may name: by-name-limits.md
  - Annotations in a fleet: by-name-fleet.md
  - Registries: registries.md
  - Logins and cloud roles: logins.md
  - Certificates and proxies: connections.md
  - The built-in registry: built-in-registry.md
  - Store the images in a bucket: registry-bucket.md
  - Several clusters: clusters.md
  - Karmada: karmada.md
  - Long links and large models: long-links.md
  - Container images: containerd.md
  - Configure the mirror: mirror.md
  - Pack models in Jobs: pack-jobs.md
  - GitOps: gitops.md
  - Tenants: tenants.md
  - A cluster's rules: cluster-rules.md
  - Mount only signed models: signatures.md
- Operate:
  - Troubleshooting: troubleshooting.md
  - Find out why a Pod waits: waiting-pods.md
  - Find what holds a model back: not-ready.md
  - Check a cluster: doctor.md
  - Size an installation: operations.md
  - Ports: ports.md
  - Models on a node: nodes.md
  - Monitoring: monitoring.md
  - If something fails: failures.md
  - Back up and recover: recovery.md
  - Upgrade: upgrade.md
  - Uninstall: uninstall.md
- Reference:
  - API: api.md
  - Reasons: reasons.md
  - Commands: commands.md
  - Labels and annotations: labels.md
  - The image format: image-format.md
  - Security: security.md
  - Security rules and their tests: security-evidence.md
  - Performance: performance.md
  - What is tested: tested.md
- Develop:
  - Architecture: architecture.md
  - The way of one layer: one-layer.md
  - How transfers are tuned: transfers.md
  - How a node fetches ranges: ranges.md
  - When a model is on the disk: durability.md
  - Stored data: stored-data.md
  - Design decisions: adr/README.md
