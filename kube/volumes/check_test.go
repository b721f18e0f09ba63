package volumes

import (
	"fmt"
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"
	"sigs.k8s.io/yaml"

	"github.com/chancery-project/chancery/trust/pki/pkitest"
)

func TestCheck(t *testing.T) {
	const (
		pem     = "files: pem"
		whole   = "volumeMounts: [{name: tls, mountPath: /tls/}]"
		part    = "volumeMounts: [{name: tls, subPath: svid.pem}, {name: tls, subPath: svid_key.pem}]"
		sslKey  = "env: [{name: PGSSLKEY, value: /tls/svid_key.pem}]"
		refuses = "PostgreSQL in container \"c\" refuses the key"
	)
	app := func(fields string) string { return "containers: [{name: c, " + fields + "}]" }
	postgres := func(more string) string { return app("image: docker.io/library/postgres:17, " + whole + more) }
	for name, c := range map[string]struct{ attributes, spec, want string }{
		"nginx without fsGroup": {pem, app("image: nginx, " + whole), ""},
		"Java":                  {"files: pkcs12, crl: none", app(whole), ""},
		"the socket":            {"", app(whole), ""},
		"another volume's part": {pem, app("volumeMounts: [{name: other, subPath: a}]"), ""},
		"the whole as a part":   {pem, app("volumeMounts: [{name: tls, subPath: ./}]"), ""},
		"an init container":     {pem, "initContainers: [{" + part + "}]", ""},
		"a sidecar":             {pem, "initContainers: [{restartPolicy: Always, " + part + "}]", "no renewals"},
		"subPath":               {pem, app(part), "no renewals"},
		"subPathExpr":           {pem, app("volumeMounts: [{name: tls, subPathExpr: $(F)}]"), "no renewals"},
		"the socket alone":      {"", app(part), "loses the socket"},

		"file":      {"file: pem", app(whole), `"file" is ignored, and the volume has only the agent's socket`},
		"crls":      {pem + ", crls: none", app(whole), `"crls" is unknown`},
		"crl: off":  {pem + ", crl: 'off'", app(whole), `crl is "off", which is ignored`},
		"files: p7": {"files: p7", app(whole), "use pem or pkcs12"},

		"PostgreSQL":      {pem, postgres(""), refuses},
		"with fsGroup 0":  {pem, "securityContext: {fsGroup: 0}, " + postgres(""), refuses},
		"with an fsGroup": {pem, "securityContext: {fsGroup: 999}, " + postgres(""), ""},
		"with the key":    {pem, postgres(", args: [-c, ssl_key_file=/tls/svid_key.pem]"), refuses},
		"with a copy":     {pem, postgres(", args: [-c, ssl_key_file=/tmp/svid_key.pem]"), ""},
		"with a script":   {pem, postgres(", command: [/copy-and-start.sh]"), ""},
		"renamed":         {pem, app("image: db, args: [--ssl-key-file=/tls/svid_key.pem], " + whole), refuses},
		"psql":            {pem, postgres(", args: [psql], " + sslKey), refuses},
		"psql with roots": {pem, postgres(", args: [psql, sslrootcert=/tls/bundle.pem]"), ""},
		"an exporter":     {pem, app("image: postgres-exporter, " + whole), ""},
		"in a namespace":  {pem, app("image: postgres/pgbouncer:1, " + whole), ""},
		"pgx":             {pem, app("image: shop, args: ['sslkey=/tls/svid_key.pem'], " + whole), ""},
	} {
		pod := fmt.Sprintf(
			"{spec: {volumes: [{name: other}, {name: tls, csi: {driver: %s, readOnly: true, "+
				"volumeAttributes: {%s}}}], %s}}", Driver, c.attributes, c.spec)
		for _, form := range []string{"%s", "{spec: {template: %s}}", "{spec: {jobTemplate: {spec: {template: %s}}}}"} {
			object := pkitest.Must(yaml.YAMLToJSON(fmt.Appendf(nil, form, pod)))
			got := CheckObject(object)
			if len(got) != min(len(c.want), 1) || !strings.Contains(strings.Join(got, ""), c.want) {
				t.Errorf("%s in %s: got %q, want %q", name, form, got, c.want)
			}
			if got := CheckObject([]byte(strings.ReplaceAll(string(object), Driver, Driver+".other"))); got != nil {
				t.Errorf("%s with another driver: %q", name, got)
			}
		}
	}
}

func TestAnAttributeMustBeAString(t *testing.T) {
	const deployment = "{spec: {template: {spec: {volumes: [{name: tls, csi: {driver: %s, readOnly: true, " +
		"volumeAttributes: {files: pem, crl: %s}}}]}}}}"
	check := func(value string) []string {
		return CheckObject(pkitest.Must(yaml.YAMLToJSON(fmt.Appendf(nil, deployment, Driver, value))))
	}
	for _, value := range []string{"false", "off", "0", "[none]"} {
		if got := check(value); len(got) != 1 || !strings.Contains(got[0], `volumeAttributes.crl" is not a string`) {
			t.Errorf("crl: %s: got %q", value, got)
		}
	}
	if got := check("none"); got != nil {
		t.Errorf("crl: none: got %q", got)
	}
}

func TestAVolumeMustBeReadOnly(t *testing.T) {
	for _, readOnly := range []*bool{nil, new(false)} {
		source := corev1.VolumeSource{CSI: &corev1.CSIVolumeSource{Driver: Driver, ReadOnly: readOnly}}
		got := Check(&corev1.PodSpec{Volumes: []corev1.Volume{{VolumeSource: source}}})
		if len(got) != 1 || !strings.HasSuffix(got[0], "; set csi.readOnly: true") {
			t.Errorf("got %q", got)
		}
	}
}
