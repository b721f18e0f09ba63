package kube

import "fmt"

// Survive calls a function that parses one object, and returns its panic as an error. Every replica reads the same
// objects, so a parser's bug would otherwise let one tenant stop all issuance. parse must not leave a lock held.
func Survive(parse func()) (err error) {
	defer func() {
		if p := recover(); p != nil {
			err = fmt.Errorf("not read, because of a bug in Chancery; please report it: %.200v", p)
		}
	}()
	parse()
	return nil
}
