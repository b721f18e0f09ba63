package podids

import (
	"fmt"
	"strings"
	"testing"
)

func TestTemplatesThatMayNotFinishAreNeverExecuted(t *testing.T) {
	const forever = "{{ range 9000000000000000000 }}{{ end }}"
	for text, want := range map[string]string{
		forever: "the range over",
		"{{ $Labels := 9000000000000000000 }}{{ range $Labels }}{{ end }}":          "the range over",
		"{{ with 9000000000000000000 }}{{ range . }}{{ end }}{{ end }}":             "the range over",
		"{{ range .PodMeta.Labels | len }}{{ end }}":                                "the range over",
		"{{ if false }}{{ else }}" + forever + "{{ end }}":                          "the range over",
		"{{ range .PodMeta.Labels }}{{ else }}" + forever + "{{ end }}":             "the range over",
		"{{ range .PodMeta.Labels }}{{ range $.PodMeta.Labels }}{{ end }}{{ end }}": "a range within a range",
		`{{ define "a" }}{{ template "a" }}{{ end }}{{ template "a" }}`:             "a call of a template",
		`{{ block "a" . }}` + forever + "{{ end }}":                                 "a call of a template",
	} {
		for _, spec := range []string{
			id("/a" + text),
			id("/a") + ", dnsNameTemplates: ['" + text + "']",
			id("/a") + ", workloadSelectorTemplates: ['" + text + "']",
		} {
			r := renderer(spec, id("/fallback")+", fallback: true")
			if err := r.Objects[0].Unsupported; !strings.Contains(fmt.Sprint(err), want) {
				t.Fatalf("%s: got %v, want %q", spec, err, want)
			}
			if got := describe(r.Render(samplePod())); got != "refused" {
				t.Errorf("%s: got %q", spec, got)
			}
		}
	}
}

func TestTemplatesBuildOnlyShortText(t *testing.T) {
	doubled := func(call string) string { return `{{ $x := "a" }}` + strings.Repeat("{{ $x = "+call+" $x $x }}", 16) }
	for text, want := range map[string]string{
		doubled("print"): "failed", doubled("println"): "failed", doubled(`printf "%s%s"`): "failed",
		doubled("html"): "failed", doubled("js"): "failed", doubled("urlquery"): "failed",

		`{{ $x := printf "%1000d" 1 }}`:                               "failed",
		`{{ printf "-%s-2024-%03d" .PodMeta.Name 7 }}`:                "/a-web-0-2024-007",
		`{{ range $i, $c := $.PodSpec.Containers }}{{ $i }}{{ end }}`: "/a0",
		`{{ define "unused" }}b{{ end }}`:                             "/a",
	} {
		if got := describe(renderer(id("/a" + text)).Render(samplePod())); got != want {
			t.Errorf("%.80s: got %q, want %q", text, got, want)
		}
	}
}

func TestObjectsKnowWhetherTheyReadDetails(t *testing.T) {
	for spec, want := range map[string]bool{
		id("/{{ .PodMeta.Name }}/{{ .PodMeta.Labels.app }}/{{ .PodSpec.ServiceAccountName }}"): false,

		id("/{{ .PodMeta.GenerateName }}"):                                true,
		id("/{{ .PodMeta.Annotations.a }}"):                               true,
		id("/{{ len .PodMeta.OwnerReferences }}"):                         true,
		id("/{{ len .PodSpec.Containers }}"):                              true,
		id("/{{ .PodSpec.Subdomain }}"):                                   true,
		id("/a") + ", dnsNameTemplates: ['{{ .PodSpec.Hostname }}']":      true,
		id("/a") + ", workloadSelectorTemplates: ['k8s:pod-owner:Job:a']": true,
	} {
		if got := renderer(spec).Objects[0].ReadsDetails; got != want {
			t.Errorf("%s: got %t", spec, got)
		}
	}
}
