# The manual as a site. The Makefile includes this file.

# Needs Python and npm. The theme warns that it will not work with MkDocs 2.
SITE_TOOLS := bin/site-tools
.PHONY: site test-site
site: $(PYTHON_TOOLS)/installed $(SITE_TOOLS)/installed #: build the manual as a site in bin/site
	NO_MKDOCS_2_WARNING=1 $(PYTHON_TOOLS)/bin/mkdocs build

$(SITE_TOOLS)/installed:
	rm -rf $(@D) && mkdir -p $(@D)
	cd $(@D) && npm pack --silent mermaid@13.0.0 && tar -xzf mermaid-*.tgz --strip-components=2 package/dist/mermaid.min.js
	touch $@

# With SCREENSHOTS=FOLDER, it also writes pictures of some pages.
test-site: site browser #: search the site in Chromium
	$(if $(SCREENSHOTS),mkdir -p $(SCREENSHOTS))
	SHOAL_BROWSER=1 SHOAL_SITE=$(CURDIR)/bin/site SHOAL_SCREENSHOTS=$(abspath $(SCREENSHOTS)) $(GOTEST) -count 1 ./test/site $(ARGS)
