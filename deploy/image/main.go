// Command image builds a container image from directories, without a container engine or a base image.
//
//	image -name REGISTRY/NAME:TAG [-oci FILE] [-push] ARCH=DIR...
//
// Each DIR becomes the root file system for one architecture, with Mozilla's root certificates added. The image is
// written to DIR.tar, for `docker load` or `ctr images import`. With -oci, all architectures are written to one OCI
// archive instead. With -push, they are uploaded under one name, with the credentials of `docker login`. The same
// input gives the same digest.
package main

import (
	"archive/tar"
	"bytes"
	"encoding/pem"
	"errors"
	"flag"
	"fmt"
	"io"
	"io/fs"
	"os"
	"strings"

	"github.com/google/go-containerregistry/pkg/authn"
	"github.com/google/go-containerregistry/pkg/name"
	v1 "github.com/google/go-containerregistry/pkg/v1"
	"github.com/google/go-containerregistry/pkg/v1/empty"
	"github.com/google/go-containerregistry/pkg/v1/mutate"
	"github.com/google/go-containerregistry/pkg/v1/remote"
	"github.com/google/go-containerregistry/pkg/v1/tarball"
	"github.com/google/go-containerregistry/pkg/v1/types"
	"golang.org/x/crypto/x509roots/fallback/bundle"
)

const rootsFile = "etc/ssl/certs/ca-certificates.crt"

func main() {
	tag := flag.String("name", "", "name and tag of the image")
	entrypoint := flag.String("entrypoint", "/chancery", "command that the image runs")
	oci := flag.String("oci", "", "write one OCI archive with all architectures to this `file`")
	push := flag.Bool("push", false, "upload the image")
	flag.Parse()
	if err := run(*tag, strings.Fields(*entrypoint), *oci, *push, flag.Args()); err != nil {
		fmt.Fprintln(os.Stderr, "image:", err)
		os.Exit(1)
	}
}

func run(tagName string, entrypoint []string, oci string, push bool, inputs []string) error {
	tag, err := name.NewTag(tagName)
	if err != nil {
		return err
	}
	if len(inputs) == 0 {
		return errors.New("no ARCH=DIR argument")
	}
	index := mutate.IndexMediaType(empty.Index, types.OCIImageIndex)
	for _, input := range inputs {
		arch, dir, ok := strings.Cut(input, "=")
		if !ok {
			return fmt.Errorf("%q is not ARCH=DIR", input)
		}
		image, err := build(arch, dir, entrypoint)
		if err != nil {
			return fmt.Errorf("%s: %w", dir, err)
		}
		if oci == "" {
			if err := tarball.WriteToFile(dir+".tar", tag, image); err != nil {
				return err
			}
			fmt.Printf("Wrote %s.tar\n", dir)
		}
		platform := v1.Descriptor{Platform: &v1.Platform{OS: "linux", Architecture: arch}}
		index = mutate.AppendManifests(index, mutate.IndexAddendum{Add: image, Descriptor: platform})
	}
	if oci != "" {
		if err := writeOCI(oci, tag, index); err != nil {
			return err
		}
		fmt.Println("Wrote", oci)
	}
	if !push {
		return nil
	}
	if err := remote.WriteIndex(tag, index, remote.WithAuthFromKeychain(authn.DefaultKeychain)); err != nil {
		return err
	}
	fmt.Println("Pushed", tag)
	return nil
}

// build returns the image for one architecture. Its only layer holds the files of dir, and it runs as a non-root user.
func build(arch, dir string, entrypoint []string) (v1.Image, error) {
	files, err := archive(os.DirFS(dir))
	if err != nil {
		return nil, err
	}
	open := func() (io.ReadCloser, error) { return io.NopCloser(bytes.NewReader(files)), nil }
	layer, err := tarball.LayerFromOpener(open, tarball.WithMediaType(types.OCILayer), tarball.WithCompressedCaching)
	if err != nil {
		return nil, err
	}
	base := mutate.ConfigMediaType(mutate.MediaType(empty.Image, types.OCIManifestSchema1), types.OCIConfigJSON)
	base, err = mutate.ConfigFile(base, &v1.ConfigFile{
		OS: "linux", Architecture: arch, RootFS: v1.RootFS{Type: "layers"},
		Config: v1.Config{User: "65532:65532", Entrypoint: entrypoint},
	})
	if err != nil {
		return nil, err
	}
	return mutate.AppendLayers(base, layer)
}

func addFile(w *tar.Writer, path string, mode int64, data []byte) error {
	if err := w.WriteHeader(&tar.Header{Name: path, Mode: mode, Size: int64(len(data))}); err != nil {
		return err
	}
	_, err := w.Write(data)
	return err
}

// addFiles adds the files of a directory, without owners or times.
func addFiles(w *tar.Writer, dir fs.FS, mode int64) error {
	return fs.WalkDir(dir, ".", func(path string, d fs.DirEntry, err error) error {
		if err != nil || d.IsDir() {
			return err
		}
		data, err := fs.ReadFile(dir, path)
		if err != nil {
			return err
		}
		return addFile(w, path, mode, data)
	})
}

// archive returns a root file system as a tar file.
func archive(dir fs.FS) ([]byte, error) {
	var out bytes.Buffer
	w := tar.NewWriter(&out)
	// Not the build machine's roots, which may include private CAs.
	var roots []byte
	for root := range bundle.Roots() {
		if root.Constraint == nil { // PEM cannot express constraints
			roots = append(roots, pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: root.Certificate})...)
		}
	}
	err := errors.Join(addFiles(w, dir, 0o755), addFile(w, rootsFile, 0o644, roots), w.Close())
	return out.Bytes(), err
}
