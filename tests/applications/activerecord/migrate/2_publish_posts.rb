class PublishPosts < ActiveRecord::Migration[6.1]
  def change
    rename_column :posts, :headline, :title
    add_column :posts, :published_at, :datetime
    add_check_constraint :posts, 'views >= 0', name: 'views_not_negative'
    change_column_null :posts, :title, false, 'Untitled'
    reversible do |direction|
      direction.up do
        change_column :posts, :views, :bigint, null: false, default: 0
        add_index :posts, 'lower(title)', unique: true, where: 'published_at IS NOT NULL', name: 'published_titles'
      end
      direction.down { remove_index :posts, name: 'published_titles' }
    end
    rename_table :topics, :categories
    rename_table :posts_topics, :categories_posts
    rename_column :categories_posts, :topic_id, :category_id
  end
end
