package release

import (
	"bytes"
	"crypto/sha256"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"strings"
	"testing"

	"github.com/chancery-project/chancery/test/internal/manual"
	"github.com/chancery-project/chancery/test/process"
)

// These tests run the commands of the manual.

const releasesPage = "install/helm.md"

// shell runs scripts in a directory.
type shell struct {
	*testing.T
	dir string
	env []string
}

func (s shell) try(script string) (string, error) {
	cmd := exec.CommandContext(s.Context(), "bash", "-euo", "pipefail", "-c", script)
	cmd.Dir = s.dir
	cmd.Env = append(append(os.Environ(), "MAKEFLAGS="), s.env...)
	out, err := cmd.CombinedOutput()
	return string(out), err
}

func (s shell) passes(script string) string {
	s.Helper()
	out, err := s.try(script)
	if err != nil {
		s.Fatalf("%s: %v\n%s", script, err, out)
	}
	return out
}

func (s shell) refuses(script, why string) {
	s.Helper()
	if out, err := s.try(script); err == nil || !strings.Contains(out, why) {
		s.Errorf("%s: want a failure with %q, got %v:\n%s", script, why, err, out)
	}
}

// clone returns a shell in a new clone that has the uncommitted changes too.
func clone(t *testing.T) shell {
	s := shell{T: t, dir: t.TempDir(), env: []string{"FROM=" + process.Root(t)}}
	s.passes(`git clone --quiet "$FROM" .
		git -C "$FROM" diff --binary HEAD | git apply --allow-empty
		git -C "$FROM" ls-files -z --others --exclude-standard | tar -c -C "$FROM" --null -T - | tar -x`)
	return s
}

// signer returns a shell in a clone that has a copy of the release.
func signer(t *testing.T, d dist) shell {
	s := clone(t)
	path := process.Tool(t, "packaging") + "/bin:" + process.Tool(t, "registry") + "/bin:" + os.Getenv("PATH")
	s.env = append(s.env, "PATH="+path, "COSIGN_PASSWORD=throwaway", "DOCKER_CONFIG="+t.TempDir())
	check(t, os.CopyFS(s.dir+"/dist", os.DirFS(d.dir)))
	return s
}

func TestReleaseSignedChecksums(t *testing.T) {
	d := openDist(t)
	s := signer(t, d)
	verify := "cd dist\n" + strings.Replace(manual.Commands(t, releasesPage, "Verify a release")[0], "~/", "../", 1)
	s.refuses("make sign", "set SIGNING_KEY")
	s.refuses("make sign SIGNING_KEY=missing.key", "neither a KMS URI nor a file")
	s.passes(manual.Commands(t, releasesPage, "Sign a release")[0])
	chart := filepath.Base(d.chart())
	if out := s.passes(verify); !strings.Contains(out, "Verified OK") || !strings.Contains(out, chart+": OK") {
		t.Errorf("the verification prints:\n%s", out)
	}

	s.passes("echo changed >>dist/" + chart)
	s.refuses(verify, chart+": FAILED")
	s.refuses("make sign SIGNING_KEY=cosign.key", "has changed since it was built")

	s.passes("cd dist && sha256sum chancery* >SHA256SUMS")
	s.refuses(verify, "invalid signature")

	s.passes(`cosign generate-key-pair --output-key-prefix forger
		make sign "SIGNING_KEY=~/$(realpath --relative-to="$HOME" forger.key)"`)
	s.refuses(verify, "invalid signature")
}

func TestReleaseSignedImage(t *testing.T) {
	d := openDist(t)
	s := signer(t, d)
	address := process.FreeAddr(t)
	process.Start(t, process.Config{
		Name: "registry", Path: process.Tool(t, "registry") + "/bin/crane",
		Args: []string{"registry", "serve", "--address", address},
	}).WaitHTTP(t, process.Timeout, "http://"+address+"/v2/")
	local := strings.NewReplacer("registry.example", address, "~/", "",
		"skopeo copy", "skopeo copy --insecure-policy --dest-tls-verify=false")
	push, sign, _ := strings.Cut(local.Replace(manual.Commands(t, releasesPage, "Sign a release")[1]), "\n")
	verify := local.Replace(manual.Commands(t, releasesPage, "Verify a release")[1])
	tag := address + "/chancery:" + d.version
	s.passes("cosign generate-key-pair")

	s.refuses("make sign-image SIGNING_KEY=cosign.key IMAGE_REPOSITORY=localhost/other", "names no registry")
	s.refuses(sign, "the image pushed there")
	s.passes(push)
	s.refuses(verify, "no signatures found")
	s.passes(sign)
	s.passes(verify)
	s.passes(strings.Replace(verify, "cosign verify", "cosign verify --new-bundle-format=false", 1))
	s.passes("cosign generate-key-pair --output-key-prefix other")
	s.refuses(strings.Replace(verify, "cosign.pub", "other.pub", 1), "signature")

	// Another image under the tag has no signature, and does not get one.
	s.passes("crane mutate --platform linux/" + runtime.GOARCH + " --entrypoint /other " + tag)
	s.passes(sign)
	s.refuses(verify, "no signatures found")
}

// The second build has another directory, a tag and an empty build cache.
func TestReleaseBinaryIsReproducible(t *testing.T) {
	d := openDist(t)
	released, err := os.ReadFile(d.unpack(t, "linux/"+runtime.GOARCH))
	check(t, err)
	s := clone(t)
	s.env = append(s.env, "GOCACHE="+t.TempDir(), "GOGC=400", "TZ=Asia/Tokyo")
	s.passes("git tag --force v" + d.version)
	out := s.passes(strings.Replace(manual.Commands(t, releasesPage, "Rebuild the binary")[0], "=amd64", "="+runtime.GOARCH, 1))
	if want := fmt.Sprintf("%x  bin/rebuilt", sha256.Sum256(released)); !strings.Contains(out, want) {
		t.Errorf("want %s, got:\n%s", want, out)
	}
	if bytes.Contains(released, []byte(process.Root(t)+"/cmd/")) {
		t.Error("the binary has the directory of its build")
	}
}
