package main

import (
	"context"
	"fmt"
	"os"
	"regexp"
	"time"
)

// timeout limits each command and each wait.
const timeout = time.Minute

// failure is the panic that ends a step, as t.Fatal ends a test.
type failure struct{ error }

func fail(format string, args ...any) { panic(failure{fmt.Errorf(format, args...)}) }

func check(err error) {
	if err != nil {
		panic(failure{err})
	}
}

func must[T any](value T, err error) T {
	check(err)
	return value
}

// show runs a step, and returns its failure.
func (s *shell) show(title string, step func()) (err error) {
	defer func() {
		switch r := recover().(type) {
		case nil:
		case failure:
			err = fmt.Errorf("step %q went wrong: %w", title, r.error)
		default:
			panic(r)
		}
	}()
	fmt.Fprintf(s.out, "\n%s\n", title)
	step()
	return nil
}

func (s *shell) saw(format string, args ...any) { fmt.Fprintf(s.out, "     "+format+"\n", args...) }

// source returns the present text of a file or a URL.
type source func() string

func (s *shell) file(name string) source {
	return func() string { return string(must(os.ReadFile(s.path(name)))) }
}

// find returns the pattern's group or, if it has none, its whole match.
func find(text, pattern string) (string, error) {
	groups := regexp.MustCompile(pattern).FindStringSubmatch(text)
	if groups == nil {
		return "", fmt.Errorf("expected `%s`, but saw: %s", pattern, text[max(0, len(text)-1000):])
	}
	return groups[len(groups)-1], nil
}

func match(text, pattern string) string { return must(find(text, pattern)) }

// await reads a source until it has the pattern.
func (s *shell) await(from source, pattern string) string { return s.awaitChange(from, pattern, "") }

// awaitChange reads a source until the pattern finds something other than old.
func (s *shell) awaitChange(from source, pattern, old string) (found string) {
	s.until(func() (err error) {
		found, err = find(from(), pattern)
		if err == nil && found == old {
			return fmt.Errorf("%s has not changed", old)
		}
		return err
	})
	return found
}

func (s *shell) until(condition func() error) {
	deadline := time.Now().Add(timeout)
	for err := condition(); err != nil; err = condition() {
		check(context.Cause(s.ctx))
		if time.Now().After(deadline) {
			fail("after %s: %w", timeout, err)
		}
		time.Sleep(100 * time.Millisecond)
	}
}
