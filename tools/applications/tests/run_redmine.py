"""Migrates Redmine, creates issues in four threads, and gets lists and a search."""

import os
import shutil
from pathlib import Path

from common import URL, run

WORK = """
project = Project.create!(name: "Orchard", identifier: "orchard", is_public: true)
admin = User.find_by!(login: "admin")
4.times.map do |thread|
  Thread.new do
    Rails.application.executor.wrap do
      5.times do |number|
        Issue.create!(project_id: project.id, tracker: Tracker.first, author_id: admin.id, subject: "Apple #{thread}-#{number}")
      end
    end
  end
end.each(&:join)
raise "there are #{Issue.count} issues" unless Issue.count == 20
browser = ActionDispatch::Integration::Session.new(Rails.application)
["/projects/orchard/issues", "/issues?sort=subject&group_by=tracker", "/activity", "/search?q=apple+3-4"].each do |path|
  status = browser.get(path)
  raise "#{path} gives #{status}" unless status == 200 && browser.response.body.include?("3-4")
end
"""

# A copy, because Redmine writes below its root. Debian's links lead to folders of the system.
for part in ["app", "bin", "config", "db", "lib", "public"]:
    ignored = shutil.ignore_patterns("database.yml*", "secret_key.txt", "plugin_assets")
    shutil.copytree(Path("/usr/share/redmine") / part, part, ignore=ignored, ignore_dangling_symlinks=True)
# Debian's Gemfile takes the database driver from the system's configuration, which may name none.
Path("Gemfile").write_text(Path("/usr/share/redmine/Gemfile").read_text().replace("Dir['/usr/share/redmine/", "Dir['"))
for part in ["Rakefile", "config.ru"]:
    shutil.copy(Path("/usr/share/redmine") / part, part)
for folder in ["config", "instances/default/config"]:
    Path(folder).mkdir(parents=True, exist_ok=True)
    Path(folder, "database.yml").write_text(f"production:\n  adapter: postgresql\n  pool: 10\n  url: {URL}\n")
Path("work.rb").write_text(WORK)
os.environ.update(RAILS_ENV="production", REDMINE_LANG="en", SECRET_KEY_BASE=os.urandom(32).hex())
run("bundle", "install", "--local", "--quiet")
run("ruby", "bin/rake", "db:migrate", "VERBOSE=false")
run("ruby", "bin/rake", "redmine:load_default_data")
run("ruby", "bin/rails", "runner", "work.rb")
