import sqlalchemy as sa
from alembic import op

revision, down_revision = '2', '1'


def upgrade():
    op.alter_column('issues', 'title', type_=sa.Text, comment='One line')
    op.alter_column('issues', 'points', type_=sa.Integer, postgresql_using='points::integer')
    op.create_check_constraint('points_positive', 'issues', 'points > 0')
    op.add_column('issues', sa.Column('revision', sa.Integer, nullable=False, server_default='0'))
    op.execute("""
        CREATE FUNCTION count_revision() RETURNS trigger LANGUAGE plpgsql AS $$
        BEGIN
            NEW.revision := OLD.revision + 1;
            RETURN NEW;
        END $$""")
    op.execute('CREATE TRIGGER count_revision BEFORE UPDATE ON issues FOR EACH ROW EXECUTE FUNCTION count_revision()')
    op.execute("CREATE VIEW open_issues AS SELECT id, title FROM issues WHERE state = 'open'")
    with op.get_context().autocommit_block():
        op.execute("ALTER TYPE issue_state ADD VALUE 'started' BEFORE 'closed'")
        op.create_index('open_titles', 'issues', ['project_id', 'title'], unique=True,
                        postgresql_where=sa.text("state = 'open'"), postgresql_concurrently=True)


def downgrade():
    op.drop_index('open_titles')
    op.execute('DROP VIEW open_issues')
    op.execute('DROP FUNCTION count_revision CASCADE')
    op.drop_column('issues', 'revision')
    op.drop_constraint('points_positive', 'issues')
