# The manual as a site. `make docs` builds it into bin/site. hooks.py takes the navigation from docs/README.md.
site_name: Chancery
site_description: A certificate authority and identity service for service meshes
docs_dir: ../../docs
site_dir: ../../bin/site
use_directory_urls: false # any static file server will do
strict: true
hooks: [hooks.py]
extra_css: [site.css] # hooks.py adds it from this directory

extra:
  source: https://github.com/chancery-project/chancery/blob/main/ # for links that leave docs/

validation:
  nav: {omitted_files: warn, not_found: warn, absolute_links: warn}
  links: {not_found: warn, anchors: warn, absolute_links: warn, unrecognized_links: warn}

theme:
  name: material
  font: false # nothing is loaded from other sites
  features: [content.code.copy, navigation.footer, navigation.top, search.highlight]
  palette:
  - {media: "(prefers-color-scheme: light)", scheme: default}
  - {media: "(prefers-color-scheme: dark)", scheme: slate}

markdown_extensions:
- tables
- sane_lists
- pymdownx.escapeall
- pymdownx.highlight
- pymdownx.superfences
- toc:
    permalink: true
    slugify: !!python/object/apply:pymdownx.slugs.slugify {kwds: {case: lower}} # the same anchors as on GitHub
