//go:build !(pkcs11 && cgo)

package pkcs11

import (
	"context"
	"errors"
)

// Open reports that this binary was built without PKCS#11.
func Open(context.Context, Config) (Store, error) {
	return nil, errors.New("this binary was built without PKCS#11; build it with `CGO_ENABLED=1 make build TAGS=pkcs11`")
}
