package server

import (
	"cmp"
	"crypto/rand"
	"crypto/x509"
	"encoding/pem"
	"fmt"
	"math/big"
	"os"
	"reflect"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/chancery-project/chancery/csr/satoken/tokentest"
	"github.com/chancery-project/chancery/test/simulation/world"
	"github.com/chancery-project/chancery/trust/pki/pkitest"
)

// configuredFile is a file that a config names. In config, FILE stands for its path, and CERT and KEY for a valid pair.
type configuredFile struct {
	config  string
	valid   string // the kind of its content
	finding string // prefix of the finding ID expected by the next restart; empty if the file is read only on demand
}

var configuredFiles = map[string]configuredFile{
	"issuer.cacerts":          {"issuer: {cacerts: FILE}", "cacerts", "issuer-files.unusable"},
	"issuer.tls":              {"issuer: {tls: FILE}", "tls", "issuer-files.unusable"},
	"previous.issuer.cacerts": {"previous: {issuer: {cacerts: FILE}}", "cacerts", ""},
	"previous.issuer.tls":     {"previous: {issuer: {tls: FILE}}", "tls", ""},

	"parent.files.cacerts":              {"parent: {files: {cacerts: FILE}}", "cacerts", "source."},
	"parent.files.tls":                  {"parent: {files: {tls: FILE}}", "tls", "source."},
	"parent.chancery.serverRoots":       {"parent: {chancery: {server: 'p.test:1', serverRoots: FILE, tokenFile: KEY}}", "cert", "source."},
	"parent.chancery.tokenFile":         {"parent: {chancery: {server: 'p.test:1', serverRoots: CERT, tokenFile: FILE}}", "line", "source."},
	"parent.certManager.kubeconfig":     {"parent: {certManager: {kubeconfig: FILE, namespace: a, issuer: b}}", "kubeconfig", "source."},
	"parent.vault.roots":                {vaultWith("tokenFile: t, roots: FILE"), "cert", "source."},
	"parent.vault.tokenFile":            {vaultWith("tokenFile: FILE"), "line", "parent.credential"},
	"parent.vault.clientCertificate":    {vaultWith("cert: {}, clientCertificate: FILE, clientKey: KEY"), "cert", "parent.credential"},
	"parent.vault.clientKey":            {vaultWith("cert: {}, clientCertificate: CERT, clientKey: FILE"), "key", "parent.credential"},
	"parent.vault.appRole.secretIdFile": {vaultWith("appRole: {roleId: a, secretIdFile: FILE}"), "line", "parent.credential"},
	"parent.vault.kubernetes.tokenFile": {vaultWith("kubernetes: {role: a, tokenFile: FILE}"), "line", "source."},
	"parent.cfssl.roots":                {cfsslWith("authKeyFile: t, roots: FILE"), "cert", "source."},
	"parent.cfssl.authKeyFile":          {cfsslWith("authKeyFile: FILE"), "line", "source."},
	"parent.cfssl.chainFile":            {cfsslWith("authKeyFile: t, chainFile: FILE"), "cert", "source."},

	"previous.keys.secrets.kubeconfig": {"previous: {keys: {secrets: {namespace: a, kubeconfig: FILE}}}", "kubeconfig", "source.missing"},
	"previous.keys.passphraseFile":     {"previous: {keys: {dir: keys, passphraseFile: FILE}}", "line", "source.missing"},

	"clusters.jwksFile":        {otherCluster("jwksFile: FILE"), "jwks", "cluster."},
	"clusters.discoveryCAFile": {otherCluster("discovery: true, discoveryCAFile: FILE"), "cert", "cluster."},
	"clusters.kubeconfig":      {otherCluster("kubeconfig: FILE"), "kubeconfig", "cluster."},

	"siblings.files":       {"siblings: [{name: a, files: [FILE]}]", "crl", "crl."},
	"federation.roots":     {federatedWith("profile: https_web, roots: FILE"), "cert", "federation."},
	"federation.bootstrap": {federatedWith("profile: https_spiffe, endpointID: 'spiffe://b.example/a', bootstrap: FILE"), "jwks", "federation."},

	"bundleEndpoint.certificate": {"bundleEndpoint: {listen: ':8444', profile: https_web, certificate: FILE, key: KEY}", "cert", "bundle-endpoint."},
	"bundleEndpoint.key":         {"bundleEndpoint: {listen: ':8444', profile: https_web, certificate: CERT, key: FILE}", "key", "bundle-endpoint."},

	"machines.methods.oidc.roots":       {oidcWith("roots: FILE"), "cert", "file.invalid"},
	"machines.methods.oidc.keysFile":    {oidcWith("keysFile: FILE"), "jwks", "file.invalid"},
	"machines.methods.x509.roots":       {methodWith("x509: {roots: FILE, claims: {subject.o: a}}"), "cert", "file.invalid"},
	"machines.methods.x509.crls":        {methodWith("x509: {roots: CERT, crls: FILE, claims: {subject.o: a}}"), "crl", "file.invalid"},
	"machines.methods.aws.certificates": {methodWith("aws: {certificates: FILE, accounts: ['111122223333']}"), "cert", "file.invalid"},
	"machines.methods.tpm.keysFile":     {methodWith("tpm: {keysFile: FILE}"), "hash", "file.invalid"},
	"machines.methods.tpm.roots":        {methodWith("tpm: {roots: FILE, claims: {serial: ab}}"), "cert", "file.invalid"},
}

// untestedFiles are the prefixes of the other paths. A server writes them, or needs them to open its state or its active
// key. The files under previous.parent are read as those under parent are.
var untestedFiles = []string{
	"addrFile", "auditLog", "issuanceLog", "state.", "keys.", "previous.keys.dir", "previous.parent.",
	"parent.chancery.joinTokenFile", "rotation.replace.with", // read once
}

func vaultWith(keys string) string {
	return "parent: {vault: {address: 'https://p.test', " + keys + "}}"
}
func cfsslWith(keys string) string {
	return "parent: {cfssl: {address: 'https://p.test', " + keys + "}}"
}
func methodWith(keys string) string { return "machines: {methods: [{name: m, " + keys + "}]}" }

func oidcWith(keys string) string {
	return methodWith("oidc: {issuer: 'https://i.test', audiences: [a], claims: {sub: a}, " + keys + "}")
}

func otherCluster(keys string) string {
	return "clusters: [OWN, {name: b, issuer: 'https://b.test', audiences: [a], " + keys + "}]"
}

func federatedWith(keys string) string {
	return "federation: [{trustDomain: b.example, url: 'https://b.test', " + keys + "}]"
}

func TestEveryConfiguredFileIsListed(t *testing.T) {
	var c Config
	fields := map[string]reflect.Value{}
	fillStrings(reflect.ValueOf(&c).Elem(), "", fields)
	c.setDefaults("/etc/server.yaml")
	for key, field := range fields {
		isPath := strings.HasPrefix(field.String(), "/etc/")
		_, listed := configuredFiles[key]
		untested := slices.ContainsFunc(untestedFiles, func(prefix string) bool { return strings.HasPrefix(key, prefix) })
		if isPath != listed && !untested {
			t.Errorf("%s is a path: %t, and in configuredFiles: %t", key, isPath, listed)
		}
	}
}

// fillStrings sets every string below v, and collects them by their config keys.
func fillStrings(v reflect.Value, key string, all map[string]reflect.Value) {
	switch v.Kind() {
	case reflect.String:
		v.SetString("x")
		all[strings.TrimPrefix(key, ".")] = v
	case reflect.Pointer:
		v.Set(reflect.New(v.Type().Elem()))
		fillStrings(v.Elem(), key, all)
	case reflect.Slice:
		v.Set(reflect.MakeSlice(v.Type(), 1, 1))
		fillStrings(v.Index(0), key, all)
	case reflect.Struct:
		for f, field := range v.Fields() {
			name, _, _ := strings.Cut(f.Tag.Get("json"), ",")
			if f.IsExported() && name != "-" {
				fillStrings(field, strings.TrimSuffix(key+"."+name, "."), all)
			}
		}
	}
}

// A broken file that a running server tolerates must not prevent a restart either.
func TestBrokenFiles(t *testing.T) {
	for key, f := range configuredFiles {
		t.Run(key, func(t *testing.T) {
			sourceTest(t, true, func(t *testing.T, w *world.World) {
				m := newSourceCA(w, "ca", 1)
				if !strings.HasPrefix(key, "issuer.") {
					m.create()
				}
				file := m.configureFile(f)
				if strings.HasPrefix(key, "issuer.") {
					m.create()
				}
				m.startReplica(0)
				m.Within(2*time.Minute, m.issues)
				for _, damage := range []func(){
					func() { m.Replicas[0].Write(file, "\x00damaged: [\nfile\n") },
					func() { m.Check(os.Remove(m.Replicas[0].Path(file))) },
				} {
					damage()
					m.Throughout(time.Now().Add(15*time.Second), m.issues)
					m.startReplica(0)
					m.Within(2*time.Minute, m.issues, func() error {
						if f.finding != "" && len(m.findings(0, f.finding)) == 0 {
							return fmt.Errorf("the findings %q lack %s", m.findings(0), f.finding)
						}
						return nil
					})
				}
			})
		})
	}
}

// configureFile adds a valid file to the config, and returns the name of the file to break.
func (m *simulatedCA) configureFile(f configuredFile) string {
	r := m.Replicas[0]
	ca := pkitest.New(m.T, "company", nil)
	crl := must(x509.CreateRevocationList(rand.Reader, &x509.RevocationList{
		Number: big.NewInt(1), ThisUpdate: time.Now(), NextUpdate: time.Now().Add(day),
	}, ca.Cert, ca.Key))
	content := map[string]string{
		"cert": pkitest.PEM(ca), "key": pkitest.KeyPEM(ca.Key), "line": strings.Repeat("ab", 16),
		"hash": strings.Repeat("ab", 32) + " web\n", "jwks": string(tokentest.KeySet(m.T, "p256")),
		"crl": string(pem.EncodeToMemory(&pem.Block{Type: "X509 CRL", Bytes: crl})),
		"kubeconfig": "{apiVersion: v1, kind: Config, current-context: a, contexts: [{name: a, context: {cluster: a}}], " +
			"clusters: [{name: a, cluster: {server: 'https://127.0.0.1:1'}}]}",
	}
	file := "file"
	switch f.valid {
	case "cacerts":
		file = "file/ca-cert.pem"
		r.Write("file/ca-key.pem", content["key"])
	case "tls":
		file = "file/tls.crt"
		r.Write("file/tls.key", content["key"])
	}
	r.Write(file, cmp.Or(content[f.valid], content["cert"]))
	m.configure(strings.NewReplacer(
		"FILE", r.Path("file"), "CERT", r.Write("cert", content["cert"]), "KEY", r.Write("key", content["key"]),
		"OWN", m.ClusterConfig(world.Cluster, ""),
	).Replace(f.config))
	return file
}
