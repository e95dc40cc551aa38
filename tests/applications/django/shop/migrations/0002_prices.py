from django.db import migrations, models
from django.db.models.functions import Lower


class Migration(migrations.Migration):
    dependencies = [('shop', '0001_initial')]
    operations = [
        migrations.RenameField('product', 'name', 'title'),
        migrations.AlterField(
            'product', 'title', models.CharField(max_length=200, db_index=True, db_comment='Shown in the catalog')),
        migrations.AlterField('product', 'price', models.DecimalField(max_digits=10, decimal_places=2)),
        migrations.AlterField('line', 'quantity', models.BigIntegerField()),
        migrations.AddField('product', 'attributes', models.JSONField(default=dict)),
        migrations.AddField('product', 'stock_value', models.GeneratedField(
            expression=models.F('price') * models.F('stock'),
            output_field=models.DecimalField(max_digits=16, decimal_places=2), db_persist=True)),
        migrations.AddConstraint(
            'product', models.CheckConstraint(condition=models.Q(price__gte=0), name='price_not_negative')),
        migrations.AddConstraint('product', models.UniqueConstraint(Lower('title'), name='title_unique')),
        migrations.AddIndex(
            'product', models.Index(fields=['price'], condition=models.Q(stock__gt=0), name='available_by_price')),
    ]
