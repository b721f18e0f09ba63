// Package hsmtest disturbs a PKCS #11 module for tests. It contains the cgo calls that those tests need, so that the
// packages under test can be linted without it. Its functions need the build tag pkcs11.
package hsmtest
