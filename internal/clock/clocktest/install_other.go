//go:build !(linux && amd64)

package clocktest

import "errors"

const supported = false

var (
	installed = errors.New("separate wall clocks need linux/amd64")
	_         = now
)
