package checkup

func init() {
	Catalogue = append(Catalogue, []Entry{
		{"backup.stopped", warns,
			"Backups ran on a schedule, and no replica has had one since. A restore would lose all later changes.",
			"Check chancery-backup.timer, or whatever runs them. The next backup ends the finding. If you have " +
				"stopped them on purpose, delete `backup-times` in this server's state directory."},
		{"task.failing", warns, "Work that the server does in the background has failed for 5 minutes.",
			"Fix the stated cause. The server keeps retrying."},
	}...)
}
