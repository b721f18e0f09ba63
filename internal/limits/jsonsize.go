package limits

// Costs in bytes of decoding JSON. They do not depend on the target type, and suit the largest that Chancery decodes.
const (
	elementBytes = 1024 // an object in an array: a container of a pod has over 400 bytes, in a slice that grows
	objectBytes  = 128
	valueBytes   = 96 // a map entry, or the message about an invalid value
	textCopies   = 3  // an embedded object is copied before it is decoded
)

// JSONSize estimates the memory that decoding a JSON text takes. It does not validate the text, and fails only if that
// is nested too deeply.
func JSONSize(data []byte) (int, error) {
	var inArray [maxDepth + 1]bool // by depth, whether that level is an array
	size := textCopies * len(data)
	depth := 0
	for i := 0; i < len(data); i++ {
		switch c := data[i]; c {
		case '"': // skip the string
			for i++; i < len(data) && data[i] != '"'; i++ {
				if data[i] == '\\' {
					i++
				}
			}
		case '{', '[':
			if size += objectBytes; inArray[depth] {
				size += elementBytes
			}
			depth++
			if depth > maxDepth {
				return 0, errDeep
			}
			inArray[depth] = c == '['
		case '}', ']':
			depth = max(0, depth-1)
		case ',':
			size += valueBytes
		case 'n': // null in an array is a zero element
			if inArray[depth] {
				size += elementBytes
			}
		}
	}
	return size, nil
}
