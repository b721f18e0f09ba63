package house

import (
	"io/fs"
	"os/exec"
	"path"
	"regexp"
	"slices"
	"strings"
	"testing"
)

// The top-level directories of the CA, those of the mesh, and those that may know both.
var (
	caDirs = []string{
		"internal", "api", "trust", "kube", "ca", "health", "sds", "admin", "rotate", "sync", "csr", "bundle", "machine",
		"spire", "fleet", "agent", "server", "diagnose",
	}
	meshDirs  = []string{"policy", "mesh"}
	outerDirs = []string{"deploy", "cmd", "examples", "test"}
)

// order lists the top-level directories. Each imports only earlier ones.
var order = slices.Concat(caDirs, meshDirs, outerDirs)

// joiners are the only packages of the product outside the mesh that import it.
var joiners = []string{"cmd/chancery", "cmd/chancery/agent", "cmd/chancery/dev", "cmd/chancery/extensions", "cmd/chancery/why"}

func topOf(dir string) string {
	top, _, _ := strings.Cut(dir, "/")
	return top
}

func TestImportsRunOneWay(t *testing.T) {
	for _, p := range packages(t) {
		from := slices.Index(order, topOf(p.dir()))
		if from < 0 {
			t.Errorf("%s is in no known top-level directory", p.dir())
		}
		for _, imported := range p.Imports {
			if dir, ours := strings.CutPrefix(imported, module+"/"); ours && slices.Index(order, topOf(dir)) > from {
				t.Errorf("%s imports %s; pass it a value or an interface instead", p.dir(), dir)
			}
		}
	}
}

// The tests of the CA may use test aids, so this follows every import of theirs.
func TestTheCADoesNotKnowTheMesh(t *testing.T) {
	all := packages(t)
	imports := map[string][]string{}
	for _, p := range all {
		imports[p.ImportPath] = p.Imports
	}
	via := map[string]string{} // the chain of imports that leads from a package to the mesh, or ""
	var pathToMesh func(string) string
	pathToMesh = func(imported string) string {
		dir, ours := strings.CutPrefix(imported, module+"/")
		if _, known := via[imported]; known || !ours {
			return via[imported]
		}
		if slices.Contains(meshDirs, topOf(dir)) {
			return dir
		}
		via[imported] = ""
		for _, next := range imports[imported] {
			if rest := pathToMesh(next); rest != "" {
				via[imported] = dir + " -> " + rest
			}
		}
		return via[imported]
	}
	for _, p := range all {
		if !slices.Contains(caDirs, topOf(p.dir())) {
			continue
		}
		for _, imported := range slices.Concat(p.Imports, p.TestImports, p.XTestImports) {
			if chain := pathToMesh(imported); chain != "" {
				t.Errorf("%s or its tests import %s; let an extension supply it", p.dir(), chain)
			}
		}
	}
}

func TestFewPackagesJoinTheLayers(t *testing.T) {
	var got []string
	for _, p := range packages(t) {
		importsMesh := slices.ContainsFunc(p.Imports, func(imported string) bool {
			return slices.Contains(meshDirs, topOf(strings.TrimPrefix(imported, module+"/")))
		})
		if top := topOf(p.dir()); importsMesh && top != "test" && !slices.Contains(meshDirs, top) {
			got = append(got, p.dir())
		}
	}
	if !slices.Equal(got, joiners) {
		t.Errorf("the packages that import the mesh are %v; want %v", got, joiners)
	}
	for _, dir := range joiners {
		if !strings.Contains(read(t, "DESIGN.md"), "`"+dir+"`") {
			t.Errorf("DESIGN.md does not name %s", dir)
		}
	}
}

// clients matches the agent and the packages behind the admin's commands, apart from doctor, which reads a server's
// files. serverOnly matches the server and its components, many of which the order would let them import.
var (
	clients = regexp.MustCompile(`^(agent(/.+)?|admin/(client|paging|portforward|status)|diagnose/(console|why)|` +
		`rotate/forecast|deploy/preflight|mesh/(meshagent|meshconsole|meshwhy|meshsync/meshclient|workloadlist))$`)
	serverOnly = regexp.MustCompile(`^((server|fleet|mesh/(linkerd|meshserver))(/.+)?|admin/(access|kubeauth)|` +
		`ca/(backup|retention|store/backends)|kube/(events|webhook)|csr/(certmanager|clusters|dnsnames|signer)|` +
		`rotate/(bundlekey|servercert)|bundle/(distribute|federation|jwtkeys|namingserver|publish|siblings)|` +
		`machine(/registrations)?|mesh/(control|peers|policyserver)|spire/(follow|podids)|deploy/bootstrap)$`)
)

func TestClientsImportNoComponentOfTheServer(t *testing.T) {
	for _, p := range packages(t) {
		for _, imported := range p.Imports {
			dir, ours := strings.CutPrefix(imported, module+"/")
			if ours && clients.MatchString(p.dir()) && serverOnly.MatchString(dir) {
				t.Errorf("%s imports %s, which is only for the server", p.dir(), dir)
			}
		}
	}
}

// DESIGN.md has the order twice, from the top down: in its table and in its diagram.
func TestDesignHasTheOrder(t *testing.T) {
	design := read(t, "DESIGN.md")
	want := slices.Clone(order)
	slices.Reverse(want)
	if got := submatches(design, "(?m)^\\| \\[`(\\w+)`\\]"); !slices.Equal(got, want) {
		t.Errorf("the table has %v; want %v", got, want)
	}
	_, diagram, _ := strings.Cut(design, "```text")
	diagram, _, _ = strings.Cut(diagram, "```")
	if got := submatches(diagram, ` (\w\w+)`); !slices.Equal(got, want) {
		t.Errorf("the diagram has %v; want %v", got, want)
	}
}

func TestREADMEsListTheirPackages(t *testing.T) {
	all := packages(t)
	for _, top := range order {
		readme := read(t, top+"/README.md")
		if slices.Contains([]string{"cmd", "examples", "test"}, top) {
			continue // these have no subjects below them
		}
		_, table, _ := strings.Cut(readme, "| Directory | Purpose |\n")
		table, _, _ = strings.Cut(table, "\n\n")
		listed := submatches(table, "(?m)^\\| `([^`]+)` \\| \\S")
		for _, dir := range listed {
			if _, err := fs.Stat(repository, top+"/"+dir); err != nil {
				t.Errorf("%s/README.md lists %s: %v", top, dir, err)
			}
		}
		for _, p := range all {
			if dir, below := strings.CutPrefix(p.dir(), top+"/"); below && !slices.Contains(listed, topOf(dir)) {
				t.Errorf("%s/README.md does not list %s", top, topOf(dir))
			}
		}
	}
}

func TestPublicPackagesNeedNeitherKubernetesNorEnvoy(t *testing.T) {
	for _, dir := range public {
		out, err := exec.Command("go", "list", "-deps", module+"/"+dir).Output()
		if err != nil {
			t.Fatal(err)
		}
		if heavy := submatches(string(out), `(?m)^(.*(?:k8s\.io|envoyproxy|cncf/xds|istio\.io).*)$`); heavy != nil {
			t.Errorf("%s needs %v", dir, heavy)
		}
	}
}

func TestImportsHaveNoNeedlessAlias(t *testing.T) {
	for _, f := range sources(t, repository) {
		namesakes := map[string]int{}
		for _, spec := range f.Imports {
			namesakes[path.Base(strings.Trim(spec.Path.Value, `"`))]++
		}
		for _, spec := range f.Imports {
			dir, ours := strings.CutPrefix(strings.Trim(spec.Path.Value, `"`), module+"/")
			aliased := spec.Name != nil && spec.Name.Name != "_" && !strings.HasSuffix(f.path, ".pb.go")
			if ours && aliased && namesakes[path.Base(dir)] == 1 {
				t.Errorf("%s imports %s as %s", f.path, dir, spec.Name.Name)
			}
		}
	}
}

// users lists the packages that may import a library. A name that ends in a slash stands for those below it.
var users = map[string][]string{
	"k8s.io/client-go":                       usersOfKubernetes,
	"k8s.io/api/":                            usersOfKubernetes,
	"github.com/envoyproxy/go-control-plane": usersOfEnvoy,
	"github.com/jackc/":                      {"ca/store/postgres", "ca/store/postgres/pgtest"},
	"modernc.org/sqlite":                     {"ca/store"},
	"github.com/zmap/":                       {"ca/lint"},
	"github.com/cloudflare/cfssl":            {"ca/cfssl", "ca/parent/cfssl", "cmd/chancery/inspect"},
	"github.com/spf13/cobra":                 {"cmd/", "mesh/cmd/", "admin/cli", "server/adminflags"},
}

var usersOfEnvoy = []string{
	"policy/envoy", "policy/envoy/envoytest", "sds", "sds/xds", "mesh/ads", "mesh/ecds", "mesh/extauthz", "mesh/wds",
}

var usersOfKubernetes = []string{
	"kube", "kube/", "ca/keys/secrets", "ca/parent/certmanager", "ca/store/kubestore", "admin/kubeauth", "admin/portforward",
	"csr/dnsnames", "csr/podauth", "csr/signer", "bundle/publish", "mesh/inject", "mesh/linkerd", "mesh/policyserver",
	"mesh/policyserver/watch", "mesh/registry", "spire/podids", "deploy/bootstrap", "deploy/preflight",
	"admin/cabundle",
}

func TestRestrictedLibraries(t *testing.T) {
	for _, p := range packages(t) {
		is := func(user string) bool {
			return user == p.dir() || (strings.HasSuffix(user, "/") && strings.HasPrefix(p.dir(), user))
		}
		for _, imported := range p.Imports {
			for library, dirs := range users {
				if strings.HasPrefix(imported, library) && !is("test/") && !slices.ContainsFunc(dirs, is) {
					t.Errorf("%s imports %s, which is only for %v", p.dir(), imported, dirs)
				}
			}
		}
	}
}

func read(t *testing.T, name string) string {
	t.Helper()
	data, err := fs.ReadFile(repository, name)
	if err != nil {
		t.Fatal(err)
	}
	return string(data)
}

// submatches returns the first group of each match.
func submatches(text, pattern string) (all []string) {
	for _, m := range regexp.MustCompile(pattern).FindAllStringSubmatch(text, -1) {
		all = append(all, m[1])
	}
	return all
}
