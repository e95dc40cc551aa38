import sqlalchemy as sa
from alembic import op
from sqlalchemy.dialects.postgresql import JSONB

revision, down_revision = '1', None


def upgrade():
    op.create_table(
        'projects',
        sa.Column('id', sa.Integer, sa.Identity(), primary_key=True),
        sa.Column('name', sa.String(40), nullable=False, unique=True))
    op.create_table(
        'issues',
        sa.Column('id', sa.BigInteger, primary_key=True),
        sa.Column('project_id', sa.Integer, sa.ForeignKey('projects.id', ondelete='CASCADE'), nullable=False, index=True),
        sa.Column('parent_id', sa.BigInteger, sa.ForeignKey('issues.id', ondelete='SET NULL')),
        sa.Column('title', sa.String(20), nullable=False),
        sa.Column('state', sa.Enum('open', 'closed', name='issue_state'), nullable=False, server_default='open'),
        sa.Column('points', sa.Text),
        sa.Column('fields', JSONB, nullable=False, server_default='{}'))
    op.execute("INSERT INTO projects (name) VALUES ('engine')")
    op.execute("INSERT INTO issues (project_id, title, points) VALUES (1, 'Compaction', '8')")


def downgrade():
    op.drop_table('issues')
    op.drop_table('projects')
    sa.Enum(name='issue_state').drop(op.get_bind())
