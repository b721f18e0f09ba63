// Package collect has the operations on slices and maps that the standard library lacks, and a compact set of records.
package collect
