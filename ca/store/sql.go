package store

// This file has what the SQL engines share.

// Result is the result of a query, from any driver.
type Result interface {
	Next() bool
	Scan(dest ...any) error
	Err() error
}

// ScanStatusRecords reads status records from the columns replica, size and data.
func ScanStatusRecords(rows Result) (map[string][]byte, error) {
	all := map[string][]byte{}
	for rows.Next() {
		var name string
		var size int64
		var data []byte
		if err := rows.Scan(&name, &size, &data); err != nil {
			return nil, err
		}
		if err := CheckStoredStatusRecord(name, size, len(all)); err != nil {
			return nil, err
		}
		all[name] = data
	}
	return all, rows.Err()
}

// ScanShard reads the rows of a shard from the columns key and value.
func ScanShard(rows Result) (all []Row, _ error) {
	for size := 0; rows.Next(); {
		var r Row
		if err := rows.Scan(&r.Key, &r.Value); err != nil {
			return nil, err
		}
		if size += r.Size(); size > MaxShard {
			return nil, ErrShardTooLarge
		}
		all = append(all, r)
	}
	return all, rows.Err()
}

// Blob keeps empty data from being stored as NULL.
func Blob(data []byte) []byte {
	if data == nil {
		return []byte{}
	}
	return data
}
