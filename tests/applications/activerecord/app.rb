# A blog on ActiveRecord.
require 'active_record'
require 'stringio'

ActiveRecord::Base.establish_connection(adapter: 'postgresql', database: ENV.fetch('PGDATABASE'), pool: 8)
ActiveRecord::Migration.verbose = false
connection = ActiveRecord::Base.connection
migrations = ActiveRecord::MigrationContext.new('migrate', connection.schema_migration)
migrations.migrate

class Author < ActiveRecord::Base
  has_many :posts
end

class Post < ActiveRecord::Base
  belongs_to :author
  has_and_belongs_to_many :categories
end

class Category < ActiveRecord::Base
end

def check(expected, found)
  raise "expected #{expected.inspect}, found #{found.inspect}" unless expected == found
end

def fails(kind, &work)
  ActiveRecord::Base.transaction(requires_new: true, &work)
  raise "expected #{kind}"
rescue kind
  nil
end

ann = Author.create!(email: 'ann@example.org')
post = ann.posts.create!(title: 'Shards', published_at: Time.now, keywords: %w[core disk], settings: { comments: true })
draft = ann.posts.create!(title: 'SHARDS')
post.categories << Category.create!(name: 'Design')
check ['Design'], Post.includes(:categories).find(post.id).categories.map(&:name)
check [post], Post.joins(:author).where(authors: { email: ann.email }).where("settings->>'comments' = 'true'").to_a
check %w[core disk], Post.find_by!('? = ANY(keywords)', 'disk').keywords
check({ ann.id => 2 }, Post.group(:author_id).count)
Author.upsert_all([{ email: ann.email, created_at: Time.now, updated_at: Time.now }], unique_by: :email)
check 1, Author.count

Post.transaction do
  fails(ActiveRecord::RecordNotUnique) { Post.find(draft.id).update!(published_at: Time.now) }
  fails(ActiveRecord::InvalidForeignKey) { Post.create!(author_id: SecureRandom.uuid, title: 'Orphan') }
  fails(ActiveRecord::NotNullViolation) { ann.posts.create!(title: nil) }
  fails(ActiveRecord::ValueTooLong) { ann.posts.create!(title: 'x' * 41) }
  Post.find(draft.id).update!(title: 'Logs')
end
fails(ActiveRecord::StaleObjectError) { draft.update!(title: 'Stale') }

readers = Array.new(4) do
  Thread.new do
    5.times { Post.transaction(isolation: :read_committed) { Post.lock.find(post.id).then { |it| it.update!(views: it.views + 1) } } }
  end
end
readers.each(&:join)
check 20, post.reload.views

# Fixtures are loaded in this way.
connection.disable_referential_integrity { Post.create!(id: 50, author_id: SecureRandom.uuid, title: 'Fixture') }
connection.reset_pk_sequence!('posts')
check 51, Post.create!(author: ann, title: 'Next').id

schema = ActiveRecord::SchemaDumper.dump(connection, StringIO.new).string
[
  'enable_extension "pgcrypto"',
  'create_table "authors", id: :uuid, default: -> { "gen_random_uuid()" }, comment: "Writers of posts"',
  't.text "keywords", default: [], array: true',
  't.index "lower((title)::text)", name: "published_titles", unique: true, where: "(published_at IS NOT NULL)"',
  't.check_constraint "views >= 0", name: "views_not_negative"',
  'add_foreign_key "posts", "authors", on_delete: :cascade'
].each { |line| raise "#{line} is missing in\n#{schema}" unless schema.include?(line) }

ann.delete
check [50], Post.ids
migrations.migrate(0)
check %w[ar_internal_metadata schema_migrations], connection.tables.sort
