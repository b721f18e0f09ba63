package e2e

import (
	"bytes"
	"context"
	"errors"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"sync"
	"testing"
	"time"

	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
)

// volumeSource returns the files of a ConfigMap or Secret.
type volumeSource func(context.Context) (map[string][]byte, error)

func (k *Kube) configMapFiles(namespace, name string) volumeSource {
	return func(ctx context.Context) (map[string][]byte, error) {
		c, err := k.Client.CoreV1().ConfigMaps(namespace).Get(ctx, name, metav1.GetOptions{})
		files := map[string][]byte{}
		for key, value := range c.Data {
			files[key] = []byte(value)
		}
		return files, err
	}
}

func (k *Kube) secretFiles(namespace, name string) volumeSource {
	return func(ctx context.Context) (map[string][]byte, error) {
		s, err := k.Client.CoreV1().Secrets(namespace).Get(ctx, name, metav1.GetOptions{})
		return s.Data, err
	}
}

// mountVolume keeps dir in step with an optional volume as a kubelet does: periodically, by swapping the link ..data.
func mountVolume(t testing.TB, dir string, source volumeSource) {
	t.Helper()
	if err := os.MkdirAll(dir, 0o700); err != nil {
		t.Fatal(err)
	}
	var mounted map[string][]byte
	update := func() {
		files, err := source(t.Context())
		if (err != nil && !apierrors.IsNotFound(err)) || maps.EqualFunc(files, mounted, bytes.Equal) {
			return
		}
		if err := project(dir, files, mounted); err != nil {
			t.Errorf("updating volume %s: %v", dir, err)
		}
		mounted = files
	}
	update()
	var running sync.WaitGroup
	t.Cleanup(running.Wait)
	running.Go(func() {
		for {
			select {
			case <-t.Context().Done():
				return
			case <-time.After(time.Second):
				update()
			}
		}
	})
}

func project(dir string, files, before map[string][]byte) error {
	version, err := os.MkdirTemp(dir, "..version")
	if err != nil {
		return err
	}
	var errs []error
	for name, data := range files {
		errs = append(errs, os.WriteFile(filepath.Join(version, name), data, 0o600))
	}
	next := filepath.Join(dir, "..data_tmp")
	errs = append(errs, os.Symlink(filepath.Base(version), next), os.Rename(next, filepath.Join(dir, "..data")))
	for name := range files {
		if err := os.Symlink("..data/"+name, filepath.Join(dir, name)); !errors.Is(err, fs.ErrExist) {
			errs = append(errs, err)
		}
	}
	for name := range before {
		if _, ok := files[name]; !ok {
			errs = append(errs, os.Remove(filepath.Join(dir, name)))
		}
	}
	return errors.Join(errs...)
}
