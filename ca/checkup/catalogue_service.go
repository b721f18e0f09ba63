package checkup

func init() {
	Catalogue = append(Catalogue, []Entry{
		{"backup.stopped", warns,
			"Backups once ran, and no replica has had a recent one. A restore would lose all later changes.",
			"Check chancery-backup.timer, or whatever runs them. The next backup ends the finding. If you have " +
				"stopped them on purpose, delete `last-backup` and `backup-times` in each server's state directory."},
		{"task.failing", warns, "Work that the server does in the background has failed for 5 minutes.",
			"Fix the stated cause. The server keeps retrying."},
	}...)
}
