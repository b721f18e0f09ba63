// Package hsmtest disturbs a PKCS #11 module for tests. It holds their use of cgo, so that the packages under test can
// be linted without it. Its functions need the build tag pkcs11.
package hsmtest
