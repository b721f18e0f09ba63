package release

import (
	"archive/zip"
	"debug/buildinfo"
	"encoding/json"
	"fmt"
	"os"
	"path/filepath"
	"runtime"
	"slices"
	"strings"
	"testing"

	"sigs.k8s.io/yaml"

	"github.com/chancery-project/chancery/test/process"
)

var allTargets = []string{"linux/amd64", "linux/arm64", "darwin/amd64", "darwin/arm64", "windows/amd64"}

// dist is a built release.
type dist struct {
	dir, version string
	targets      []string
}

func openDist(t *testing.T) dist {
	d := dist{os.Getenv("CHANCERY_RELEASE"), version(t), allTargets}
	if d.dir == "" {
		t.Skip("needs a built release; run make test-release")
	}
	if targets := os.Getenv("TARGETS"); targets != "" { // as given to make
		d.targets = strings.Fields(strings.ReplaceAll(targets, "host", "linux/"+runtime.GOARCH))
	}
	return d
}

func (d dist) file(target, extension string) string {
	return fmt.Sprintf("%s/chancery_%s_%s.%s", d.dir, d.version, strings.ReplaceAll(target, "/", "_"), extension)
}

func (d dist) chart() string { return d.dir + "/chancery-" + d.version + ".tgz" }

// unpack returns the path of the binary in the unpacked archive of a target.
func (d dist) unpack(t *testing.T, target string) string {
	dir := t.TempDir()
	if !strings.HasPrefix(target, "windows/") {
		run(t, "tar", "-xf", d.file(target, "tar.gz"), "-C", dir)
		return dir + "/chancery"
	}
	archive, err := zip.OpenReader(d.file(target, "zip"))
	check(t, err)
	defer archive.Close()
	check(t, os.CopyFS(dir, archive))
	return dir + "/chancery.exe"
}

func TestReleaseChecksums(t *testing.T) {
	d := openDist(t)
	want := []string{d.chart(), d.file("image", "tar"), d.file("image", "txt")}
	extensions := map[string]string{"linux": "tar.gz deb rpm", "darwin": "tar.gz", "windows": "zip"}
	for _, target := range d.targets {
		for extension := range strings.FieldsSeq(extensions[filepath.Dir(target)] + " spdx.json") {
			want = append(want, d.file(target, extension))
		}
	}
	var checked []string
	for line := range strings.Lines(run(t, "env", "-C", d.dir, "LC_ALL=C", "sha256sum", "--strict", "-c", "SHA256SUMS")) {
		checked = append(checked, d.dir+"/"+strings.TrimSuffix(strings.TrimSpace(line), ": OK"))
	}
	slices.Sort(want)
	slices.Sort(checked)
	if !slices.Equal(checked, want) {
		t.Errorf("SHA256SUMS covers\n%v, want\n%v", checked, want)
	}
	if files, err := os.ReadDir(d.dir); err != nil || len(files) != len(want)+1 {
		t.Errorf("the release has files without a checksum: %v, %v", files, err)
	}
}

func TestReleaseArchives(t *testing.T) {
	d := openDist(t)
	for _, target := range d.targets {
		t.Run(target, func(t *testing.T) {
			binary := d.unpack(t, target)
			info, err := buildinfo.ReadFile(binary)
			check(t, err)
			files := []string{"LICENSE", "CHANGELOG.md"}
			tags := noPlugins
			goos, goarch, _ := strings.Cut(target, "/")
			if goos == "linux" {
				files = append(files, "systemd/chancery-agent.service")
				tags += ",awskms,gcpkms,azurekms"
			}
			for _, setting := range []string{"GOOS=" + goos, "GOARCH=" + goarch, "CGO_ENABLED=0", "-tags=" + tags} {
				if !strings.Contains(info.String(), "build\t"+setting+"\n") {
					t.Errorf("not built with %s: %v", setting, info.Settings)
				}
			}
			for _, file := range files {
				_, err := os.Stat(filepath.Join(filepath.Dir(binary), file))
				check(t, err)
			}
			checkSBOM(t, d.file(target, "spdx.json"), info)
			if target == runtime.GOOS+"/"+runtime.GOARCH {
				want := "chancery version " + d.version + ", revision " + run(t, "git", "rev-parse", "HEAD")
				if got := run(t, binary, "version"); !strings.HasPrefix(got, want) {
					t.Errorf("got %q, want %q", got, want)
				}
			}
		})
	}
}

func checkSBOM(t *testing.T, path string, info *buildinfo.BuildInfo) {
	type module struct{ Name, VersionInfo string }
	var sbom struct{ Packages []module }
	data, err := os.ReadFile(path)
	check(t, err)
	check(t, json.Unmarshal(data, &sbom))
	want := []module{{"stdlib", info.GoVersion}, {"chancery", version(t)}}
	for _, dep := range info.Deps {
		if dep.Replace != nil {
			dep = dep.Replace
		}
		want = append(want, module{dep.Path, dep.Version})
	}
	for _, m := range want {
		if !slices.Contains(sbom.Packages, m) {
			t.Errorf("%s lacks %v", path, m)
		}
	}
}

// TestReleaseLinuxBinaries checks that the packages and the image have the archive's binary, which its SBOM describes.
func TestReleaseLinuxBinaries(t *testing.T) {
	d := openDist(t)
	m := boot(t, d)
	image := t.TempDir()
	run(t, "tar", "-xf", d.file("image", "tar"), "-C", image)
	for _, target := range d.targets {
		arch, ok := strings.CutPrefix(target, "linux/")
		if !ok {
			continue
		}
		binary := d.unpack(t, target)
		rpmArch := map[string]string{"amd64": "x86_64", "arm64": "aarch64"}[arch]
		sum := run(t, "sha256sum", binary)[:64]
		deb := "/dist/" + filepath.Base(d.file(target, "deb"))
		rpm := "/dist/" + filepath.Base(d.file(target, "rpm"))
		m.Expect("dpkg-deb --show --showformat '${Package} ${Version} ${Architecture}' "+deb,
			"chancery "+d.version+" "+arch)
		m.Expect("dpkg-deb --fsys-tarfile "+deb+" | tar -xO ./usr/bin/chancery | sha256sum", sum)
		m.Expect("dpkg-deb --fsys-tarfile "+deb+" | tar -xO ./usr/share/man/man1/chancery.1.gz | zcat",
			`"Chancery `+d.version+`"`)
		m.Expect("rpm -qp "+rpm, "chancery-"+d.version+"-1."+rpmArch)
		m.Expect("rpm -qp --dump "+rpm+" | grep '^/usr/bin/chancery '", sum)

		unpacked := t.TempDir()
		run(t, "tar", "-xf", layerOf(t, image, arch), "-C", unpacked)
		run(t, "cmp", binary, unpacked+"/chancery")
	}
}

// layerOf returns the file of an architecture's only layer in an OCI image layout.
func layerOf(t *testing.T, layout, arch string) string {
	type descriptor struct {
		Digest   string
		Platform struct{ Architecture string }
	}
	blob := func(d descriptor) string { return layout + "/blobs/" + strings.Replace(d.Digest, ":", "/", 1) }
	read := func(path string) (doc struct{ Manifests, Layers []descriptor }) {
		data, err := os.ReadFile(path)
		check(t, err)
		check(t, json.Unmarshal(data, &doc))
		return doc
	}
	for _, image := range read(blob(read(layout + "/index.json").Manifests[0])).Manifests {
		if image.Platform.Architecture == arch {
			return blob(read(blob(image)).Layers[0])
		}
	}
	t.Fatalf("the image has no %s", arch)
	return ""
}

func TestReleaseChart(t *testing.T) {
	d := openDist(t)
	helm := process.Tool(t, "packaging") + "/bin/helm"
	var chart chartMetadata
	check(t, yaml.Unmarshal([]byte(run(t, helm, "show", "chart", d.chart())), &chart))
	var values struct{ Image string }
	check(t, yaml.Unmarshal([]byte(run(t, helm, "show", "values", d.chart())), &values))
	if chart != (chartMetadata{d.version, d.version}) || !strings.HasSuffix(values.Image, ":"+d.version) {
		t.Errorf("the chart is %+v with the image %q, want %s throughout", chart, values.Image, d.version)
	}
	run(t, helm, "lint", "--strict", "--kube-version", "1.34.0", d.chart())
}
