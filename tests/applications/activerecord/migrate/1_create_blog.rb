class CreateBlog < ActiveRecord::Migration[6.1]
  def change
    enable_extension 'pgcrypto'
    create_table :authors, id: :uuid, comment: 'Writers of posts' do |t|
      t.string :email, null: false, index: { unique: true }
      t.timestamps
    end
    create_table :posts do |t|
      t.references :author, type: :uuid, null: false, foreign_key: { on_delete: :cascade }
      t.string :headline, limit: 40
      t.integer :views, null: false, default: 0
      t.integer :lock_version, null: false, default: 0
      t.text :keywords, array: true, default: []
      t.jsonb :settings, default: {}
      t.timestamps
    end
    create_table(:topics) { |t| t.string :name }
    create_join_table :posts, :topics
  end
end
