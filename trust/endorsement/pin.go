package endorsement

import (
	"encoding/hex"
	"errors"
	"fmt"
	"io/fs"
	"strings"

	"github.com/chancery-project/chancery/internal/infile"
)

const (
	pinSize    = 16 // bytes
	maxPinFile = 1 << 10
)

// PinFile returns the name of the file with the CA pin that belongs to a file of roots. The pin has its own file,
// because other programs read the roots.
func PinFile(roots string) string { return roots + ".pin" }

// ParsePin normalizes a CA pin.
func ParsePin(s string) (string, error) {
	b, err := hex.DecodeString(strings.TrimSpace(s))
	if err != nil || len(b) != pinSize {
		return "", fmt.Errorf("invalid CA pin: expected the %d hex digits that `chancery machine ca-pin` prints",
			2*pinSize)
	}
	return hex.EncodeToString(b), nil
}

// ReadPin returns the CA pin that belongs to a file of roots, or "" if there is no pin file.
func ReadPin(roots string) (string, error) {
	path := PinFile(roots)
	data, err := infile.Read(path, maxPinFile)
	if errors.Is(err, fs.ErrNotExist) {
		return "", nil
	} else if err != nil {
		return "", fmt.Errorf("reading the CA pin: %w", err)
	}
	pin, err := infile.Text(data)
	if err == nil {
		pin, err = ParsePin(pin)
	}
	if err != nil {
		return "", fmt.Errorf("%s: %w", path, err)
	}
	return pin, nil
}
