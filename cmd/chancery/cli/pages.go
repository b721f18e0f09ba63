package cli

// pageSize is how many entries a command asks for in one call.
const pageSize = 10000

// EachPage calls get for each page of a list, with the token that the previous call returned.
func EachPage(get func(size uint32, token string) (next string, err error)) error {
	token, err := get(pageSize, "")
	for err == nil && token != "" {
		token, err = get(pageSize, token)
	}
	return err
}
