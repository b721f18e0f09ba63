package manifests

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"

	"sigs.k8s.io/kustomize/api/konfig"
	"sigs.k8s.io/kustomize/api/types"
	"sigs.k8s.io/kustomize/kyaml/filesys"

	"github.com/chancery-project/chancery/internal/yamldoc"
)

var kustomizationNames = konfig.RecognizedKustomizationFileNames()

func isKustomization(file string) bool {
	return slices.Contains(kustomizationNames, filepath.Base(file))
}

// snapshot holds the checked inputs of kustomizations, and is the only thing that kustomize can read. The library has
// no option against downloads and no limits, so every reference is checked here first, and all YAML is converted to
// JSON, which has no aliases. Maps are keyed by real path.
type snapshot struct {
	filesys.FileSystem // the disk, to resolve paths

	visit      func(file string)
	size, room int64    // the bytes read so far, and their limit
	reads      int      // counts towards MaxFiles
	entries    int      // of the current build
	kinds      []string // the kind of each object in the current build

	data       map[string][]byte             // what kustomize gets when it reads a file
	docs       map[string][]yamldoc.Document // of resource files
	included   map[string]bool               // directories that a kustomization names
	components map[string]bool               // directories whose kustomization is a Component

	// For Source.Partial.
	partial    bool
	omitted    []string
	incomplete map[string]bool   // the directories that lack something
	lenient    map[string][]byte // see withOptionalPatches
}

// ReadFile serves kustomize's reads from the snapshot. Any other file appears not to exist.
func (s *snapshot) ReadFile(path string) ([]byte, error) {
	if data, ok := s.data[path]; ok {
		return data, nil
	}
	return nil, &fs.PathError{Op: "read", Path: path, Err: fs.ErrNotExist}
}

// realPath returns the absolute path of an existing file, without symbolic links.
func realPath(path string) (string, error) {
	resolved, err := filepath.EvalSymlinks(path)
	if err != nil || filepath.IsAbs(resolved) {
		return resolved, err
	}
	wd, err := os.Getwd()
	if err == nil {
		wd, err = filepath.EvalSymlinks(wd)
	}
	return filepath.Join(wd, resolved), err
}

// read returns a file's real path and text. Each use counts, because kustomize copies a base for each overlay.
func (s *snapshot) read(file string) (string, []byte, error) {
	s.visit(file)
	s.reads++
	if s.reads > MaxFiles {
		return "", nil, fmt.Errorf("the kustomizations use more than %d files", MaxFiles)
	}
	data, err := readFile(file, false)
	if err != nil {
		return "", nil, err
	}
	c, err := Of(file, data, s.room-s.size)
	if err != nil {
		return "", nil, err
	}
	s.size += c.Size
	path, err := realPath(file)
	return path, data, err
}

// addDir adds a kustomization and its inputs. within holds the directories that include it.
func (s *snapshot) addDir(dir string, within []string) error {
	root, err := realPath(dir)
	if err != nil {
		return err
	}
	if slices.Contains(within, root) {
		return fmt.Errorf("%s includes itself", dir)
	}
	s.included[root] = s.included[root] || len(within) > 0
	file, err := s.kustomizationIn(dir)
	if err != nil {
		return err
	}
	path, data, err := s.read(file)
	if err != nil {
		return err
	}
	var k types.Kustomization
	if data, err = yamldoc.One(data); err != nil {
		return located(file, err)
	}
	if err := k.Unmarshal(data); err != nil {
		return located(file, err)
	}
	k.FixKustomization()
	if err := k.CheckEmpty(); err != nil {
		return located(file, err)
	}
	s.components[root] = k.Kind == types.ComponentKind
	if dir, err = filepath.EvalSymlinks(dir); err != nil { // as in kustomize, .. is the parent of the link's target
		return err
	}
	first := len(s.kinds)
	if s.components[root] { // it applies to the objects of its user
		first = 0
	}
	refs := &references{s, dir, append(within, root)}
	if s.partial {
		refs.omitRemote(file, &k)
	}
	if err := refs.add(&k); err != nil {
		return located(file, err)
	}
	if err := s.charge(entriesOf(data) + refs.copies(&k, s.kinds[first:])); err != nil {
		return located(file, err)
	}
	refs.omitSchemaPatches(&k)
	//lint:ignore SA1019 kustomize would print a warning without a file name for each use
	if common := &k.CommonLabels; len(*common) > 0 {
		k.Labels = append(k.Labels, types.Label{Pairs: *common, IncludeSelectors: true})
		*common = nil
	}
	k.BuildMetadata = append(k.BuildMetadata, types.OriginAnnotations)
	s.data[path], err = json.Marshal(k)
	if s.partial && err == nil {
		s.lenient[path], err = json.Marshal(refs.withOptionalPatches(&k))
	}
	return err
}

func (s *snapshot) kustomizationIn(dir string) (string, error) {
	var found []string
	for _, name := range kustomizationNames {
		file := filepath.Join(dir, name)
		s.visit(file)
		if _, err := os.Lstat(file); !errors.Is(err, fs.ErrNotExist) {
			found = append(found, file)
		}
	}
	if len(found) != 1 {
		return "", fmt.Errorf("%s has %d kustomization files; it needs exactly one", dir, len(found))
	}
	return found[0], nil
}

// located prefixes an error with its file, and its line if it is a YAML error of that file.
func located(file string, err error) error {
	if e, ok := err.(*yamldoc.Error); ok {
		return fmt.Errorf("%s:%d: %w", file, e.Line, e.Err)
	}
	return fmt.Errorf("%s: %w", file, err)
}

// references adds what one kustomization names to a snapshot.
type references struct {
	*snapshot
	dir    string
	within []string // the directories that include dir, outermost first, and then dir itself
}

const buildYourself = "run `kustomize build` and use its output instead"

var errHelm = errors.New("helmCharts are not supported, because they run a program; " + buildYourself)

// add adds every file that a kustomization names to the snapshot, and converts its inline patches to JSON. It stops at
// the first error.
func (r *references) add(k *types.Kustomization) error {
	if len(k.HelmCharts) > 0 {
		return errHelm
	}
	var errs []error
	each := func(field string, add func(string) error, names ...string) {
		for _, name := range names {
			if name == "" || len(errs) > 0 {
				continue
			}
			if err := add(name); err != nil {
				errs = append(errs, fmt.Errorf("%s: %w", field, err))
			}
		}
	}
	each("resources", r.resource, k.Resources...)
	each("components", r.resource, k.Components...)
	each("crds", r.yaml, k.Crds...)
	each("configurations", r.yaml, k.Configurations...)
	each("openapi", r.yaml, k.OpenAPI["path"])
	each("generators", r.plugin, k.Generators...)
	each("transformers", r.plugin, k.Transformers...)
	each("validators", r.plugin, k.Validators...)
	for _, one := range k.Replacements {
		each("replacements", r.yaml, one.Path)
	}
	//lint:ignore SA1019 kustomize still applies the deprecated fields
	merges := k.PatchesStrategicMerge
	//lint:ignore SA1019 likewise
	jsonPatches := k.PatchesJson6902
	for _, patches := range [][]types.Patch{k.Patches, jsonPatches} {
		for i := range patches {
			each("patches", r.yaml, patches[i].Path)
			each("patches", func(text string) (err error) {
				patches[i].Patch, err = r.inline(text)
				return err
			}, patches[i].Patch)
		}
	}
	for i := range merges {
		each("patchesStrategicMerge", func(text string) (err error) {
			if !isInline(text) {
				return r.yaml(text)
			}
			text, err = r.inline(text)
			merges[i] = types.PatchStrategicMerge(text)
			return err
		}, string(merges[i]))
	}
	for _, g := range generators(k) {
		each("envs", r.opaque, g.EnvSources...)
		for _, source := range g.FileSources { // [KEY=]FILE
			each("files", r.opaque, source[strings.Index(source, "=")+1:])
		}
	}
	return errors.Join(errs...)
}

func generators(k *types.Kustomization) (all []types.GeneratorArgs) {
	for _, g := range k.ConfigMapGenerator {
		all = append(all, g.GeneratorArgs)
	}
	for _, g := range k.SecretGenerator {
		all = append(all, g.GeneratorArgs)
	}
	return all
}

func isInline(entry string) bool {
	return strings.Contains(entry, "\n") || strings.HasPrefix(entry, "{")
}

// remote matches the names that kustomize would download or clone: URLs, user@host and github.com.
var remote = regexp.MustCompile(`(?i)^([a-z][a-z0-9+.-]*:|[a-z][a-z0-9-]*@|github\.com/)`)

// local returns the path that a kustomization means by name.
func (r *references) local(name string) (string, error) {
	if remote.MatchString(name) {
		// Only the end is shown, because a URL may have a password or token.
		name, _, _ = strings.Cut(name[strings.LastIndex(name, "@")+1:], "?")
		return "", fmt.Errorf("%.200s is remote, and only local files are read; copy it here, or %s", name,
			buildYourself)
	}
	if filepath.IsAbs(name) {
		return name, nil
	}
	return filepath.Join(r.dir, name), nil
}

// file adds a file, converted by convert.
func (r *references) file(name string, convert func(path string, data []byte) ([]byte, error)) error {
	file, err := r.local(name)
	if err != nil {
		return err
	}
	path, data, err := r.read(file)
	if err != nil {
		return err
	}
	if data, err = convert(path, data); err != nil {
		return located(file, err)
	}
	if before, ok := r.data[path]; ok && !bytes.Equal(before, data) {
		return fmt.Errorf("%s is used in two different ways, or changed while it was read", file)
	}
	r.data[path] = data
	return nil
}

// resource adds an entry of resources or components: a directory with its own kustomization, or a file of objects.
func (r *references) resource(name string) error {
	path, err := r.local(name)
	if err != nil {
		return err
	}
	if info, err := os.Stat(path); err == nil && info.IsDir() {
		r.visit(path)
		return r.addDir(path, r.within)
	}
	return r.file(name, func(path string, data []byte) (_ []byte, err error) {
		r.docs[path], err = yamldoc.Read(data)
		if err != nil {
			return nil, err
		}
		var texts [][]byte
		for _, d := range r.docs[path] {
			texts = append(texts, withoutSchemas(d))
			r.kinds = append(r.kinds, d.Kind)
		}
		return r.join(texts)
	})
}

var separator = []byte("\n---\n")

// toJSON converts a YAML file to documents in JSON. It has the signature that references.file needs.
func (r *references) toJSON(_ string, data []byte) ([]byte, error) {
	texts, err := yamldoc.Values(data)
	if err != nil {
		return nil, err
	}
	return r.join(texts)
}

// join returns documents in JSON as one file, and counts them towards the limit of the build.
func (r *references) join(texts [][]byte) ([]byte, error) {
	data := bytes.Join(texts, separator)
	return data, r.charge(entriesOf(data))
}

func (r *references) yaml(name string) error { return r.file(name, r.toJSON) }

// opaque adds a generator's input, which is not parsed.
func (r *references) opaque(name string) error {
	return r.file(name, func(_ string, data []byte) ([]byte, error) { return data, nil })
}

// inline converts YAML that is embedded in the kustomization.
func (r *references) inline(text string) (string, error) {
	c, err := Of("an inline patch", []byte(text), r.room-r.size)
	if err != nil {
		return "", err
	}
	r.size += c.Size
	data, err := r.toJSON("", []byte(text))
	return string(data), err
}

// transformers are the built-in plugins that read no files and run no programs.
var transformers = []string{
	"AnnotationsTransformer", "ImageTagTransformer", "LabelTransformer", "NamespaceTransformer",
	"PrefixSuffixTransformer", "PrefixTransformer", "ReplicaCountTransformer", "SuffixTransformer",
}

// plugin adds a file that configures transformers.
func (r *references) plugin(name string) error {
	unsupported := errors.New("plugins are not supported, except files with built-in transformers of names, " +
		"namespaces, labels, annotations, images and replicas; " + buildYourself)
	if isInline(name) || r.IsDir(filepath.Join(r.dir, name)) {
		return unsupported
	}
	return r.file(name, func(path string, data []byte) ([]byte, error) {
		docs, err := yamldoc.Read(data)
		if err != nil {
			return nil, err
		}
		for _, d := range docs {
			if d.APIVersion != konfig.BuiltinPluginApiVersion || !slices.Contains(transformers, d.Kind) {
				return nil, unsupported
			}
		}
		return r.toJSON(path, data)
	})
}
