// Package yamldoc reads YAML files with several documents. It lists the files in a directory, splits them into
// documents, decodes those strictly, and words errors in terms of the file's lines and fields.
//
// Commands and servers share it, so that what was checked is what is enforced. It knows no kinds: the caller skips
// documents that it does not recognize.
package yamldoc
