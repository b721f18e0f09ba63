// Package yamldoc owns YAML files with several documents, as people keep policies, workloads and assertions in them: which files of a folder count, where each document
// begins, what it says it is, and its strict decoding, with errors in words of the file (words).
//
// It refuses to know any kind: a document that is none of the reader's is for the reader to pass over.
package yamldoc
