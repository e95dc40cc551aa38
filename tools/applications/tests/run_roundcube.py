"""Creates Roundcube's schema, a user and a contact, and searches for the contact."""

import os

from common import URL, expect, run, sql, write

WORK = """<?php
define('INSTALL_PATH', '/usr/share/roundcube/');
define('RCUBE_CONFIG_DIR', getcwd() . '/');
require INSTALL_PATH . 'program/include/clisetup.php';
rcmail_utils::db_init(INSTALL_PATH . 'SQL');
$user = rcube_user::create('ann', 'localhost');
$book = new rcube_contacts(rcmail::get_instance()->get_dbh(), $user->ID);
$book->insert(['name' => 'Bob Baker', 'email' => 'bob@example.org']);
$book->insert(['name' => 'Eve Miller', 'email' => 'eve@example.org']);
$found = $book->search(['name', 'email'], 'BAKER');
exit($found->count == 1 && $found->first()['name'] == 'Bob Baker' ? 0 : 1);
"""

dsn = URL.replace("postgresql://", "pgsql://")
write("config.inc.php", "<?php $config = ['db_dsnw' => getenv('DSN'), 'log_driver' => 'stdout', 'temp_dir' => '.'];")
os.symlink("/etc/roundcube/defaults.inc.php", "defaults.inc.php")
write("work.php", WORK)
run("php", "work.php", env=os.environ | {"DSN": dsn})
expect(sql("SELECT count(*) FROM contacts JOIN users USING (user_id) WHERE username = 'ann'"), "2")
