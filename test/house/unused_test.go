package house

import (
	"go/ast"
	"io/fs"
	"path"
	"regexp"
	"slices"
	"strings"
	"testing"
	"testing/fstest"
)

// public are the packages that other programs may use.
var public = []string{"trust", "trust/mtls", "trust/spiffebundle", "api/chanceryv1", "api/istiosecurity"}

// calledByLibraries are the methods that only implement an interface of another module.
var calledByLibraries = strings.Fields(`
	Pop MarshalText MarshalJSONTo UnmarshalJSONFrom UnmarshalYAML ReadTiles SaveTiles
	GRPCStatus ClientHandshake OverrideServerName AuthType
	DeltaSecrets DeltaExtensionConfigs StreamRoutes
	OnJWTBundlesUpdate OnJWTBundlesWatchError SubscribeToX509Bundles SubscribeToJWTBundles
	NotifyRegistrationStatus GetPluginInfo GetPluginCapabilities NodeGetInfo NodeGetCapabilities
	WrappedRoundTripper IsWatchListSemanticsUnSupported Resync UpdateResourceVersion`)

// The lint's deadcode takes an exported method for reachable if reflection could call it, which is true of most.
func TestEveryExportedMethodIsUsed(t *testing.T) {
	for _, method := range unusedMethods(t, repository) {
		t.Errorf("nothing calls %s: delete it, move it into the tests that use it, or add it to calledByLibraries", method)
	}
}

func TestUnusedMethodsAreFound(t *testing.T) {
	tree := fstest.MapFS{}
	for name, text := range map[string]string{
		"a/a.go": `package a; type T int; func (t T) Called() { t.Called() }; func (T) Unused() {}
			func (T) Tested() {}; func (T) Aid() {}; func (T) Shown() {}`,
		"a/a_test.go":                       "package a; var _ = T.Tested",
		"b/b_test.go":                       "package b; var _ = a.T.Aid",
		"trust/a.go":                        "package trust; func (ID) Public() {}",
		"diagnose/console/templates/a.html": "{{.Shown}}",
	} {
		tree[name] = &fstest.MapFile{Data: []byte(text)}
	}
	if got, want := unusedMethods(t, tree), []string{"a: T.Unused", "a: T.Tested"}; !slices.Equal(got, want) {
		t.Errorf("got %q, want %q", got, want)
	}
}

var templateCall = regexp.MustCompile(`\.([A-Z]\w*)`)

// unusedMethods returns the exported methods whose name no template selects, and no code but their package's tests.
func unusedMethods(t *testing.T, tree fs.FS) (unused []string) {
	users := map[string][]string{} // by name: the directories of the tests that select it, and "" for other code
	templates, _ := fs.Glob(tree, "*/*console/templates/*")
	for _, name := range templates {
		text, err := fs.ReadFile(tree, name)
		if err != nil {
			t.Fatal(err)
		}
		for _, m := range templateCall.FindAllStringSubmatch(string(text), -1) {
			users[m[1]] = []string{""}
		}
	}
	files := sources(t, tree)
	for _, f := range files {
		var user string
		if strings.HasSuffix(f.path, "_test.go") {
			user = path.Dir(f.path)
		}
		for n := range ast.Preorder(f.File) {
			if s, ok := n.(*ast.SelectorExpr); ok && !slices.Contains(users[s.Sel.Name], user) {
				users[s.Sel.Name] = append(users[s.Sel.Name], user)
			}
		}
	}
	for _, f := range files {
		dir := path.Dir(f.path)
		isTest := strings.HasSuffix(f.path, "_test.go") || strings.HasPrefix(dir, "test/")
		if isTest || ast.IsGenerated(f.File) || slices.Contains(public, dir) {
			continue
		}
		for _, decl := range f.Decls {
			fn, ok := decl.(*ast.FuncDecl)
			if !ok || fn.Recv == nil || !fn.Name.IsExported() || slices.Contains(calledByLibraries, fn.Name.Name) {
				continue
			}
			if !slices.ContainsFunc(users[fn.Name.Name], func(user string) bool { return user != dir }) {
				unused = append(unused, dir+": "+receiver(fn)+"."+fn.Name.Name)
			}
		}
	}
	return unused
}
