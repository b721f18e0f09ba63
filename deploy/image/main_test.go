package main

import (
	"archive/tar"
	"bytes"
	"io"
	"log"
	"net/http/httptest"
	"os"
	"testing"

	"github.com/google/go-containerregistry/pkg/name"
	"github.com/google/go-containerregistry/pkg/registry"
	v1 "github.com/google/go-containerregistry/pkg/v1"
	"github.com/google/go-containerregistry/pkg/v1/mutate"
	"github.com/google/go-containerregistry/pkg/v1/remote"
	"github.com/google/go-containerregistry/pkg/v1/validate"
)

func TestPushBothArchitectures(t *testing.T) {
	check := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	server := httptest.NewServer(registry.New(registry.Logger(log.New(io.Discard, "", 0))))
	defer server.Close()
	tag, err := name.NewTag(server.Listener.Addr().String() + "/chancery:1")
	check(err)
	archs := []string{"amd64", "arm64"}
	var inputs []string
	for _, arch := range archs {
		dir := t.TempDir()
		check(os.WriteFile(dir+"/chancery", []byte(arch), 0o700))
		inputs = append(inputs, arch+"="+dir)
	}
	check(run(tag.String(), []string{"/chancery"}, true, inputs))
	for _, arch := range archs {
		image, err := remote.Image(tag, remote.WithPlatform(v1.Platform{OS: "linux", Architecture: arch}))
		check(err)
		check(validate.Image(image))
		files := map[string][]byte{}
		r := tar.NewReader(mutate.Extract(image))
		for h, err := r.Next(); err != io.EOF; h, err = r.Next() {
			check(err)
			files[h.Name], err = io.ReadAll(r)
			check(err)
		}
		if string(files["chancery"]) != arch || bytes.Count(files[rootsFile], []byte("BEGIN CERTIFICATE")) < 50 {
			t.Errorf("%s: binary %q, %d bytes of roots", arch, files["chancery"], len(files[rootsFile]))
		}
	}
}
