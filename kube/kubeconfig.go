package kube

import (
	"errors"
	"fmt"
	"io/fs"

	"github.com/chancery-project/chancery/internal/infile"
	"github.com/chancery-project/chancery/internal/yamldoc"
)

// CheckKubeconfig refuses a kubeconfig that would make client-go block or exhaust memory, because client-go has no
// limits. It leaves a missing file to client-go. It also skips an inherited pipe, which can be read only once.
func CheckKubeconfig(path string) error {
	if infile.Inherited(path) {
		return nil
	}
	data, err := infile.Read(path, yamldoc.MaxFile)
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	if err == nil {
		err = yamldoc.CheckConfig(data)
	}
	if err != nil {
		return fmt.Errorf("reading kubeconfig %q: %w", path, err)
	}
	return nil
}
