// Package assert parses PolicyTest documents, expands their assertions into requests, and checks decisions against
// them.
//
// Parsing is strict, and an assertion that expands to no request is an error. The caller reads the files and makes the
// decisions.
package assert
