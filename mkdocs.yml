site_name: haloforge
site_description: RAFT for code models as one Ray application, with compilers and tests as the reward
use_directory_urls: false
extra_css: [site.css]

theme:
  name: material
  font: false  # nothing is fetched from elsewhere
  features: [navigation.sections, navigation.footer, content.code.copy, search.highlight]
  palette:
    - {media: "(prefers-color-scheme: light)", scheme: default, primary: black}
    - {media: "(prefers-color-scheme: dark)", scheme: slate, primary: black}

plugins: [search]

markdown_extensions:
  - tables
  - sane_lists
  - pymdownx.superfences
  - toc:
      permalink: true
      slugify: !!python/object/apply:pymdownx.slugs.slugify {kwds: {case: lower}}  # anchors as on GitHub

validation:
  omitted_files: warn
  absolute_links: warn
  unrecognized_links: warn
  anchors: warn
not_in_nav: /skills/

nav:
  - Home: index.md
  - Getting started:
      - getting-started/install.md
      - getting-started/tutorial.md
      - getting-started/quickstart.md
  - Guides:
      - guides/training.md
      - guides/strix-halo.md
      - guides/your-project.md
      - guides/your-library.md
      - guides/sql.md
      - guides/python.md
      - guides/data.md
      - guides/verify.md
      - guides/rewards.md
      - guides/evaluation.md
      - guides/export.md
      - guides/monitoring.md
      - guides/cluster.md
      - guides/vision.md
      - guides/assistants.md
      - guides/own-reward.md
      - guides/tools.md
      - guides/extending.md
      - guides/troubleshooting.md
  - Concepts:
      - concepts/raft.md
      - concepts/checkpoints.md
      - concepts/statistics.md
      - concepts/verifiers.md
      - concepts/sandbox.md
      - glossary.md
  - Reference:
      - reference/cli.md
      - reference/config.md
      - reference/api.md
      - reference/tasks.md
      - reference/datasets.md
      - reference/verifiers.md
      - reference/extraction.md
      - reference/languages.md
      - reference/models.md
      - reference/outputs.md
      - reference/migration.md
  - Results:
      - Learning: results/learning.md
      - Verifier: results/verifier.md
      - Speed: results/speed.md
  - ARCHITECTURE.md
